//go:build e2e

package machines

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// The lines with which setup begins its steps.
var (
	stepsOfFirst = []string{
		"Checking this machine", "All checks have passed", "Creating the cluster's keys", "Preparing disk", "Writing /etc", "Starting the service",
		"Creating the cluster\n", "Waiting for the daemons", "Waiting for the cluster", "Creating the user", "The cluster is ready",
	}
	stepsOfJoin = []string{
		"Checking the network", "All checks have passed", "Joining the cluster", "Preparing disk", "Writing /etc", "Starting the service",
		"Waiting for the daemons", "Waiting for the cluster", "This machine has joined",
	}
)

// fault interrupts the process with the given id.
type fault func(m *machine, pid int)

func ctrlC(m *machine, pid int) { e2e.Must(m.t, syscall.Kill(pid, syscall.SIGINT)) }
func kill9(m *machine, pid int) { e2e.Must(m.t, syscall.Kill(pid, syscall.SIGKILL)) }
func powerCut(m *machine, _ int) {
	cutPower(m)
	m.boot()
}

// interrupt runs a command, and applies a fault during the first of the steps that it takes. It returns the
// command's output. The output goes to a pipe that holds a single write, so the command cannot begin a further step.
func (m *machine) interrupt(line string, f fault, steps ...string) string {
	m.t.Helper()
	var fds [2]int
	e2e.Must(m.t, unix.Pipe2(fds[:], unix.O_DIRECT|unix.O_CLOEXEC))
	r, w := os.NewFile(uintptr(fds[0]), "output"), os.NewFile(uintptr(fds[1]), "output")
	defer r.Close()
	_, err := unix.FcntlInt(r.Fd(), unix.F_SETPIPE_SZ, 1)
	e2e.Must(m.t, err)
	ctx, cancel := context.WithTimeout(context.Background(), hangGuard)
	defer cancel()
	cmd := m.command(ctx, "exec "+line)
	cmd.Stdout, cmd.Stderr = w, w
	e2e.Must(m.t, cmd.Start())
	e2e.Must(m.t, w.Close())
	var output string
	for {
		next := peek(m.t, fds[0])
		if next == "" {
			m.t.Fatalf("%s: %s has ended before %q:\n%s", m.name, line, steps, output)
		}
		if slices.ContainsFunc(steps, func(step string) bool { return strings.HasPrefix(next, step) }) {
			break
		}
		_, err := r.Read(make([]byte, os.Getpagesize()))
		e2e.Must(m.t, err)
		output += next
	}
	child, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", cmd.Process.Pid)) // of nsenter
	e2e.Must(m.t, err)
	pid, err := strconv.Atoi(strings.TrimSpace(string(child)))
	e2e.Must(m.t, err)
	f(m, pid)
	rest := bytes.NewBuffer(make([]byte, 0, 1<<20)) // a read drops the part of a write that does not fit
	_, err = rest.ReadFrom(r)
	e2e.Must(m.t, err)
	_ = cmd.Wait() // reports the fault
	return output + rest.String()
}

// peek waits for the content of a pipe, and returns it without reading it. It is empty at the end.
func peek(t *testing.T, pipe int) string {
	t.Helper()
	var fds [2]int
	e2e.Must(t, unix.Pipe2(fds[:], unix.O_CLOEXEC))
	defer unix.Close(fds[0])
	defer unix.Close(fds[1])
	n, err := unix.Tee(pipe, fds[1], os.Getpagesize(), 0)
	for err == unix.EINTR {
		n, err = unix.Tee(pipe, fds[1], os.Getpagesize(), 0)
	}
	e2e.Must(t, err)
	content := make([]byte, n)
	_, err = unix.Read(fds[0], content)
	e2e.Must(t, err)
	return string(content)
}

// TestFaultSetupInterrupted interrupts a setup at each step in turn. Each time the same command gets further, and in
// the end it prints a password that works.
func TestFaultSetupInterrupted(t *testing.T) {
	for name, f := range map[string]fault{"Ctrl-C": ctrlC, "kill": kill9, "power cut": powerCut} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			m1, m2 := s.add("m1"), s.add("m2")
			interruptAll := func(m *machine, flags string, steps []string) {
				if name == "Ctrl-C" { // nothing is left to cancel once the result is being printed
					steps = steps[:len(steps)-2]
				}
				for n, step := range steps { // the previous run may have completed this step before its signal arrived
					t.Logf("%s: %q", m.name, step)
					if out := m.interrupt("ashlar setup "+flags, f, steps[n:]...); name == "Ctrl-C" && !strings.Contains(out, "run the same command again") {
						t.Fatalf("after Ctrl-C at %q:\n%s", step, out)
					}
				}
			}
			interruptAll(m1, "--disk /srv/d1", stepsOfFirst)
			first := m1.setup("--disk /srv/d1", "created")
			m1.checkAdmin(first)
			m1.run("ashlar volume create v --size 1G --timeout 3m")
			join := "--disk /srv/d1 --join " + first.Tokens[0]
			interruptAll(m2, join, stepsOfJoin)
			m2.setup(join, "joined")
			cutPower(m1, m2)
			m1.boot()
			m2.boot()
			m1.setup("--disk /srv/d1", "unchanged")
			m2.setup(join, "unchanged")
			m2.run("ashlar volume create w --size 1G --timeout 3m")
			m1.checkMachines("m1", "m2")
		})
	}
}

func (m *machine) checkMachines(want ...string) {
	m.t.Helper()
	var machines []struct{ Name string }
	m.runJSON("ashlar machine list", &machines)
	var names []string
	for _, m := range machines {
		names = append(names, m.Name)
	}
	slices.Sort(names)
	if !slices.Equal(names, want) {
		m.t.Errorf("the machines are %q, want %q", names, want)
	}
}

// TestFaultSetupLosesCertificate: the cluster has issued a certificate, but the power fails before it is saved.
func TestFaultSetupLosesCertificate(t *testing.T) {
	s := newSite(t)
	m1, m2 := s.add("m1"), s.add("m2")
	const forget = "rm /var/lib/ashlar/identity/{machine.pem,trust.json,addresses.json}; sync /var/lib/ashlar/identity"
	m1.interrupt("ashlar setup --disk /srv/d1", kill9, "Waiting for the daemons")
	m1.run("mv /etc/ashlar/machine.yaml{,.off}; sync /etc/ashlar")
	powerCut(m1, 0)
	m1.run(forget + "; mv /etc/ashlar/machine.yaml{.off,}")
	first := m1.setup("--disk /srv/d1", "created")
	m1.checkAdmin(first)

	join := "--disk /srv/d1 --join " + first.Tokens[0]
	m2.interrupt("ashlar setup "+join, kill9, "Preparing disk")
	m2.run(forget)
	m2.refusesSetup("--disk /srv/d1", "unfinished", "--join TOKEN")
	m2.setup(join, "joined")
	m1.checkMachines("m1", "m2")
}

// TestFaultResetInterrupted: an unfinished setup can be undone, also if the reset is interrupted in turn.
func TestFaultResetInterrupted(t *testing.T) {
	m := newSite(t).add("m1")
	for _, step := range []string{"Creating the cluster's keys", "Starting the service", "Creating the user"} {
		m.interrupt("ashlar setup --disk /srv/d1", kill9, step)
		m.interrupt("ashlar setup --reset", powerCut, "Stopping the service")
		m.interrupt("ashlar setup --reset", kill9, "Deleting the machine's keys")
		m.run("ashlar setup --reset")
		if left := m.run("ls -A /srv/d1; find /etc/ashlar /var/lib/ashlar -mindepth 1; ss -Hltn"); left != "lost+found\n" {
			t.Errorf("after %q the reset has left %q", step, left)
		}
	}
}
