package main

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

// enter runs a command line and returns what it printed on stdout.
func enter(t *testing.T, line ...string) (string, error) {
	t.Helper()
	root := newRoot()
	var out bytes.Buffer
	root.SetOut(&out)
	root.SetErr(&out)
	root.SetArgs(line)
	err := root.ExecuteContext(t.Context())
	return out.String(), err
}

// TestRoot: the names of daemons are groups of verbs too, help lists both, and errors keep their exit status.
func TestRoot(t *testing.T) {
	help, err := enter(t)
	for _, want := range []string{"Machines and disks:\n  disk ", " chunkserver", " fsck"} {
		if err != nil || !strings.Contains(help, want) {
			t.Errorf("%v: %q is not in\n%s", err, want, help)
		}
	}
	if out, err := enter(t, "version"); err != nil || out != "ashlar version "+daemon.Version+"\n" {
		t.Errorf("%q, %v", out, err)
	}
	for line, want := range map[string]string{
		"volume add v":  "did you mean ashlar volume create?",
		"gateway lst":   "did you mean ashlar gateway list?",
		"dev --portl x": "unknown flag: --portl: see ashlar dev --help",
		"fsck":          "DIR is missing: ashlar fsck DIR",
	} {
		if _, err := enter(t, strings.Fields(line)...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", line, err, want)
		}
	}
	for line, want := range map[string]int{"fsck": 2, "fsck --bogus": 2, "volume bogus": 1, "version": 0} {
		if got := run(strings.Fields(line)); got != want {
			t.Errorf("%s: exit status %d, want %d", line, got, want)
		}
	}
	gateway, _, err := newRoot().Find([]string{"gateway"})
	if want := "This runs a gateway until Ctrl-C. For administration, use a subcommand: ashlar gateway list|remove."; err != nil || runs(gateway) != want {
		t.Errorf("%v: %s", err, runs(gateway))
	}
}

// asProgram says that the test binary is to be ashlar itself.
const asProgram = "ASHLAR_TEST_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		os.Exit(run(os.Args[1:]))
	}
	os.Exit(m.Run())
}

// program returns a command that runs ashlar.
func program(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, os.Args[0], args...)
	cmd.Env = append(os.Environ(), asProgram+"=1")
	return cmd
}
