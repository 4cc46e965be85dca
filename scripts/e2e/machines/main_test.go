//go:build e2e

package machines

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// TestMain runs the tests in a network and a mount namespace of their own, so they leave nothing behind. Without root,
// each test ends when it creates its site.
func TestMain(m *testing.M) {
	if os.Getenv("E2E_ISOLATED") != "" || !testenv.Has(testenv.Root) {
		os.Exit(m.Run())
	}
	flag.Parse()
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

// underTest returns the path of the program under test.
func underTest(t *testing.T) string {
	t.Helper()
	path, err := filepath.Abs(cmp.Or(os.Getenv("E2E_BINARY"), "../../../bin/ashlar"))
	check(t, err)
	return path
}

// long skips a test under -short. Another test of the same kind must remain.
func long(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("long test: run make test-long")
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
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
