package transcript

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// processStep matches the steps that change the whole process.
var processStep = regexp.MustCompile(`(?m)^(env|cd) `)

// Run runs each file that matches a pattern, such as testdata/*.txt, as a parallel subtest. If a file has the step
// "env" or "cd", t must not be parallel.
func Run(t *testing.T, pattern string) {
	t.Helper()
	paths, err := filepath.Glob(pattern)
	if len(paths) == 0 {
		t.Fatalf("no file matches %s: %v", pattern, err)
	}
	for _, path := range paths {
		t.Run(strings.TrimSuffix(filepath.Base(path), filepath.Ext(path)), func(t *testing.T) { runFile(t, path) })
	}
}

// Test runs f in virtual time, with a script that has run a first step such as "cluster small". If the test fails, it
// prints the steps.
func Test(t *testing.T, first string, f func(t *testing.T, s *Script)) {
	t.Helper()
	simnet.Test(t, func(t *testing.T) {
		s := New(t)
		t.Cleanup(func() {
			if t.Failed() {
				t.Logf("the steps:\n%s", s)
			}
		})
		s.Must("%s", first)
		f(t, s)
	})
}

func runFile(t *testing.T, path string) {
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if !processStep.Match(content) {
		t.Parallel()
	}
	lines := strings.Split(string(content), "\n")
	simnet.Test(t, func(t *testing.T) {
		s := New(t)
		datadriven.RunTestAny(withoutProgress{t}, path, func(_ testing.TB, d *datadriven.TestData) string {
			line := lineAt(lines, d.Pos)
			r := s.Do(line + "\n" + d.Input)
			if r.Err != nil && !isCommandError(r.Err) {
				t.Fatalf("%s: %s\n%s", d.Pos, line, r.Output)
			}
			return r.Output
		})
	})
}

// lineAt returns the step at a position FILE:LINE as it is written, since datadriven's own parser drops spaces.
func lineAt(lines []string, position string) string {
	n, _ := strconv.Atoi(position[strings.LastIndex(position, ":")+1:]) // datadriven has formatted it
	line := lines[n-1]
	for ; strings.HasSuffix(line, `\`) && n < len(lines); n++ {
		line = strings.TrimSuffix(line, `\`) + strings.TrimSpace(lines[n])
	}
	return line
}

// withoutProgress drops the line that datadriven logs every 10 s, which in virtual time is very often.
type withoutProgress struct{ testing.TB }

func (t withoutProgress) Logf(format string, args ...any) {
	t.Helper()
	if !strings.Contains(format, "still running") {
		t.TB.Logf(format, args...)
	}
}
