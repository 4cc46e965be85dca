//go:build lint

package lint

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// cinderDir is the Python project of the Cinder driver.
const cinderDir = "packaging/cinder"

// checkPython runs ruff on the paths in dir and mypy on its source, with the driver's configuration. It returns the
// output of each command that fails.
func checkPython(t *testing.T, dir string, paths []string, source string) []string {
	t.Helper()
	config := filepath.Join(root(t), cinderDir, "pyproject.toml")
	var findings []string
	for _, command := range [][]string{
		append([]string{"ruff", "check", "--no-cache", "--config", config}, paths...),
		append([]string{"ruff", "format", "--no-cache", "--check", "--config", config}, paths...),
		{"mypy", "--cache-dir", t.TempDir(), "--config-file", config, source},
	} {
		if out, err := run(t, dir, command[0], command[1:]...); err != nil {
			findings = append(findings, strings.Join(command[:2], " ")+": "+err.Error()+"\n"+out)
		}
	}
	return findings
}

func TestPython(t *testing.T) {
	var files []string
	walk(t, func(rel, abs string) {
		if strings.HasSuffix(rel, ".py") {
			files = append(files, abs)
		}
	})
	report(t, checkPython(t, filepath.Join(root(t), cinderDir), files, "src"))
}

// TestPythonUnit runs the driver's unit tests, which need no Cinder.
func TestPythonUnit(t *testing.T) {
	testenv.Need(t, "python3")
	out, err := run(t, filepath.Join(root(t), cinderDir), "env", "PYTHONPATH=src", "python3", "-B", "-m", "unittest", "discover", "-s", "tests")
	if err != nil || strings.Contains(out, "Ran 0 tests") {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestPythonCatches(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "bad.py"), "import os\ndef f( x ): return x\n")
	findings := strings.Join(checkPython(t, dir, []string{"bad.py"}, "bad.py"), "\n")
	for _, want := range []string{"F401", "ruff format", "no-untyped-def"} {
		if !strings.Contains(findings, want) {
			t.Errorf("no finding %s:\n%s", want, findings)
		}
	}
}
