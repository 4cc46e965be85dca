package e2e

import (
	"bytes"
	"context"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Limits of one VM run, and of building the VM's image. They only guard against a hang: beside other tests, the emulated VM
// may get less than half a core.
const (
	VMMax      = 12 * time.Minute
	vmBuildMax = 4 * time.Minute
)

// VMFile returns the path of a file of the test VM, for a test that runs in the directory of its suite.
func VMFile(name string) string { return filepath.Join("..", "vm", name) }

// BuildVM builds the VM's image if it is missing.
func BuildVM(t *testing.T) {
	t.Helper()
	Tool(t, vmBuildMax, VMFile("build.sh"))
}

// BootVM runs a guest script in the VM with options of run.sh, and returns the console's output. It passes each line to
// line as it arrives. The test fails if the script fails or takes longer than most.
func BootVM(t *testing.T, most time.Duration, options []string, line func(string), script string, args ...string) string {
	t.Helper()
	BuildVM(t)
	ctx, cancel := context.WithTimeout(t.Context(), most+10*time.Second)
	defer cancel()
	limit := strconv.Itoa(int(most.Seconds()))
	cmd := exec.CommandContext(ctx, VMFile("run.sh"), slices.Concat(options, []string{"--timeout", limit, VMFile("guest/" + script)}, args)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = 2 * time.Second
	out := Console{Line: line}
	cmd.Stdout = io.MultiWriter(t.Output(), &out) // a test that is killed in a hang still shows how far the guest got
	cmd.Stderr = cmd.Stdout
	start := time.Now()
	err := cmd.Run()
	t.Logf("%s: %v", script, time.Since(start).Round(time.Millisecond))
	if err != nil {
		t.Fatalf("%s %s in the VM: %v", script, strings.Join(args, " "), err)
	}
	return out.Text.String()
}

// Console keeps what is written, and hands over each line that is complete.
type Console struct {
	Text  bytes.Buffer
	begin int // of the line that is not complete
	Line  func(string)
}

func (c *Console) Write(b []byte) (int, error) {
	c.Text.Write(b)
	for {
		rest := c.Text.Bytes()[c.begin:]
		end := bytes.IndexByte(rest, '\n')
		if end < 0 {
			return len(b), nil
		}
		c.begin += end + 1
		c.Line(strings.TrimRight(string(rest[:end]), "\r"))
	}
}
