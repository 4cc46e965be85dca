//go:build e2e

package machines

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// TestMain runs the tests in a network and a mount namespace of their own, so they leave nothing behind. Without root,
// each test ends when it creates its site.
func TestMain(m *testing.M) {
	e2e.SelectSmoke("TestFaultInstalledCluster", "TestKeptInstallations")
	if os.Getenv("E2E_ISOLATED") != "" || !testenv.Has(testenv.Root) {
		os.Exit(e2e.RunSuite(m))
	}
	if !testing.Short() {
		downloadReleaseModules()
	}
	runtime.LockOSThread() // Pdeathsig follows the thread
	cmd := exec.Command(os.Args[0], os.Args[1:]...)
	cmd.Env = append(os.Environ(), "E2E_ISOLATED=yes")
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Run(); err != nil {
		if _, exited := errors.AsType[*exec.ExitError](err); !exited {
			fmt.Fprintln(os.Stderr, "machines: cannot create namespaces:", err)
		}
		os.Exit(1)
	}
}

// hangGuard bounds every command and every wait.
const hangGuard = 3 * time.Minute

// eventually waits until a function returns nil.
var eventually = testenv.Poll{
	Limit: hangGuard,
	Pause: func(waited time.Duration) time.Duration { return min(waited+10*time.Millisecond, 500*time.Millisecond) },
}.Succeeds

// system runs a program outside the machines.
func system(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %v: %s", args, err, out)
	}
}
