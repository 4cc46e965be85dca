package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// tutorialStep is a command of a tutorial, and the output that the page shows for it, if any.
type tutorialStep struct {
	command string
	output  string
}

// tutorialBlock matches an indented command, or a fenced block with the output of the command before it.
var tutorialBlock = regexp.MustCompile("(?m)^    (.+)\n|^```text\n((?s:.*?))\n```\n")

// assignment matches a command that sets a variable of the shell.
var assignment = regexp.MustCompile(`^(export )?[A-Z]+=`)

func tutorialSteps(page string) []tutorialStep {
	var steps []tutorialStep
	for _, m := range tutorialBlock.FindAllStringSubmatch(page, -1) {
		if m[1] != "" {
			steps = append(steps, tutorialStep{command: m[1]})
		} else {
			steps[len(steps)-1].output = m[2]
		}
	}
	return steps
}

// shows reports whether out begins as the page says. There, "…" stands for any text.
func (s tutorialStep) shows(out string) bool {
	return regexp.MustCompile("(?s)^" + strings.ReplaceAll(regexp.QuoteMeta(s.output), "…", ".*")).MatchString(out)
}

// TestFirstHour runs the commands of the tutorial in order, and compares their output with the page. Only the ports and the size of the
// volume demo differ.
func TestFirstHour(t *testing.T) {
	testenv.Slow(t)
	testenv.Need(t, "qemu-io")
	t.Parallel()
	steps := tutorialSteps(readText(t, "../../docs/first-hour.md"))
	if len(steps) < 2 || steps[0].command != "make run ARGS=--separate" {
		t.Fatalf("the tutorial does not start the cluster that this test starts: %q", steps)
	}
	clone := cloneWithProgram(t)
	ctx, cancel := context.WithTimeout(t.Context(), keptTimeout)
	t.Cleanup(cancel)
	cluster := startKept(ctx, t, filepath.Join(clone, "ashlar-data"), nil)

	var variables string
	for _, step := range steps[1:] {
		command := strings.ReplaceAll(step.command, "127.0.0.1:3260", cluster.Portal)
		if assignment.MatchString(command) {
			variables += command + "\n"
			continue
		}
		try := func() error {
			sh := exec.CommandContext(ctx, "sh", "-ec", variables+command)
			sh.Dir = clone
			sh.Env = append(sh.Environ(), asProgram+"=1", "ASHLAR_META="+cluster.Meta)
			sh.WaitDelay = time.Second
			out, err := sh.CombinedOutput()
			if err != nil {
				return fmt.Errorf("%s: %w\n%s", command, err, out)
			}
			if !step.shows(string(out)) {
				return fmt.Errorf("%s prints:\n%s\nThe page has:\n%s", command, out, step.output)
			}
			return nil
		}
		if command == "ashlar status" { // the only command that the reader is told to wait for
			testenv.Poll{Every: 500 * time.Millisecond}.Succeeds(t, "the status on the page", try)
		} else if err := try(); err != nil {
			t.Fatal(err)
		}
	}
}

// cloneWithProgram returns a directory whose bin/ashlar is the test binary.
func cloneWithProgram(t *testing.T) string {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "bin"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(self, filepath.Join(dir, "bin", "ashlar")); err != nil {
		t.Fatal(err)
	}
	return dir
}
