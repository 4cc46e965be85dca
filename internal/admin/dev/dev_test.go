package dev

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// devAt returns the arguments of a small "ashlar dev" on ports of its own.
func devAt(t *testing.T, dir string) []string {
	t.Helper()
	port, err := freeport.Find(PortSpan + 1)
	if err != nil {
		t.Fatal(err)
	}
	return []string{
		"dev", "--separate", "--dir", dir, "--volume", "demo=64MiB",
		"--meta", fmt.Sprintf("127.0.0.1:%d", port), "--portal", fmt.Sprintf("127.0.0.1:%d", port+PortSpan),
	}
}

// startDev runs "ashlar dev" until a daemon runs. Whatever the test does, no daemon is left.
func startDev(t *testing.T, dir string, args []string, until string) *exec.Cmd {
	t.Helper()
	cmd := program(t.Context(), args...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		for _, inst := range alive(dir) {
			pid, _ := inst.running(dir)
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
	})
	await(t, until+" runs", func() bool { return slices.Contains(names(alive(dir)), until) })
	return cmd
}

func names(all []*instance) []string {
	var out []string
	for _, inst := range all {
		out = append(out, inst.name())
	}
	return out
}

// await waits for a condition.
var await = testenv.Poll{Limit: readyTimeout, Every: pollEvery}.Eventually

// TestDevEndsItsDaemons: no daemon outlives "ashlar dev". A closed terminal ends them as an interrupt does. When "ashlar dev" is killed, its
// children end by themselves, and those that "ashlar dev start" started are named all at once, with the command that ends them.
func TestDevEndsItsDaemons(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	args := devAt(t, dir)

	dev := startDev(t, dir, args, "chunkserver-1")
	closed := []os.Signal{syscall.SIGHUP, syscall.SIGHUP} // from the shell and from the kernel
	if signal.Ignored(syscall.SIGHUP) {                   // the tests run under nohup, and so does this program
		closed = []os.Signal{syscall.SIGTERM}
	}
	for _, s := range closed {
		if err := dev.Process.Signal(s); err != nil {
			t.Fatal(err)
		}
	}
	stuck := time.AfterFunc(time.Minute, func() { _ = dev.Process.Kill() })
	if err := dev.Wait(); err != nil {
		t.Errorf("after the terminal was closed: %v", err)
	}
	stuck.Stop()
	if left := alive(dir); len(left) > 0 {
		t.Fatal(leftoverMessage(dir, left))
	}

	dev = startDev(t, dir, args, "metaserver-1")
	if err := dev.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = dev.Wait()
	await(t, "the children end", func() bool { return len(alive(dir)) == 0 })

	for _, name := range []string{"chunkserver-1", "gateway-1"} {
		if out, err := program(t.Context(), "dev", "start", name, "--dir", dir).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	text := leftoverMessage(dir, alive(dir))
	_, kill, _ := strings.Cut(text, "stop them with ")
	if out, err := exec.CommandContext(t.Context(), "sh", "-c", kill).CombinedOutput(); err != nil || !strings.Contains(text, "(chunkserver-1, gateway-1)") {
		t.Errorf("%s: %v, %s", text, err, out)
	}
	await(t, text, func() bool { return len(alive(dir)) == 0 })
}

// TestFromHere: what the ready line names can be reached from this machine.
func TestFromHere(t *testing.T) {
	for address, want := range map[string]string{
		":3260": "127.0.0.1:3260", "0.0.0.0:3260": "127.0.0.1:3260", "[::]:3260": "[::1]:3260",
		"192.0.2.10:3260": "192.0.2.10:3260", "[2001:db8::1]:3260": "[2001:db8::1]:3260", "localhost:3260": "localhost:3260",
	} {
		if got := localAddress(address); got != want {
			t.Errorf("%s: %s, want %s", address, got, want)
		}
	}
}

// asProgram makes the test binary run its arguments as a command line.
const asProgram = "ASHLAR_TEST_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		os.Exit(runProgram())
	}
	os.Exit(m.Run())
}

// runProgram stands in for ashlar: it has the command dev, and the daemons that dev starts from its own executable.
func runProgram() int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	root := &cobra.Command{Use: "ashlar", SilenceErrors: true, SilenceUsage: true}
	root.AddCommand(Command())
	for _, r := range daemon.Roles {
		root.AddCommand(daemon.Command(r))
	}
	if err := root.ExecuteContext(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "ashlar:", err)
		return 1
	}
	return 0
}

// program returns a command that runs runProgram.
func program(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, os.Args[0], args...)
	cmd.Env = append(os.Environ(), asProgram+"=1")
	return cmd
}
