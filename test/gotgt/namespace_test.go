//go:build !race

package gotgt

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// namespaceVariable is set in a process that inNamespace has started.
const namespaceVariable = "ASHLAR_TEST_GOTGT_NAMESPACE"

// TestMain prepares the network of a process that inNamespace has started.
func TestMain(m *testing.M) {
	if os.Getenv(namespaceVariable) != "" {
		if err := loopbackUp(); err != nil {
			fmt.Fprintln(os.Stderr, "enable the loopback device:", err)
			os.Exit(1)
		}
	}
	m.Run()
}

// inNamespace runs f in a new process, whose network has only a loopback device. t must be a top-level test.
func inNamespace(t *testing.T, f func(*testing.T)) {
	if os.Getenv(namespaceVariable) != "" {
		f(t)
		return
	}

	attributes := &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Geteuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{HostID: os.Getegid(), Size: 1}},
	}
	// Some systems forbid user namespaces, and others grant no capabilities in them.
	if err := rerun(t, "", attributes).Run(); err != nil {
		t.Logf("no user namespace: %v", err)
		testenv.Need(t, testenv.Root)
		attributes = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	}
	if out, err := rerun(t, t.Name(), attributes).CombinedOutput(); err != nil {
		t.Fatalf("in a network namespace: %v\n%s", err, out)
	}
}

// rerun returns the command that runs one test of this binary in a namespace, or only TestMain if test is empty.
func rerun(t *testing.T, test string, attributes *syscall.SysProcAttr) *exec.Cmd {
	self, err := os.Executable()
	must(t, err)
	cmd := exec.CommandContext(t.Context(), self, "-test.run=^"+test+"$")
	cmd.Env = append(os.Environ(), namespaceVariable+"=1")
	cmd.SysProcAttr = attributes
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	return cmd
}

// loopbackUp enables the loopback device. It fails if that is up already, as it is outside a new namespace.
func loopbackUp() error {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	request, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	if err := unix.IoctlIfreq(socket, unix.SIOCGIFFLAGS, request); err != nil {
		return err
	}
	if request.Uint16()&unix.IFF_UP != 0 {
		return errors.New("this is not a new network namespace")
	}
	request.SetUint16(request.Uint16() | unix.IFF_UP)
	return unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, request)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
