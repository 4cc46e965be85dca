// Package planted builds test binaries with deliberate bugs, which show that a random test finds them. A bug is a list of
// edits to the source text. The compiler reads them from an overlay, so neither the tree nor the product has the bug.
package planted

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Edit replaces the text Old by New, in the one file of a package that has it. Dir is relative to the module's root.
type Edit struct{ Dir, Old, New string }

// Apply returns the changed content of each file by its absolute path. It fails the test if an edit no longer fits.
func Apply(t *testing.T, edits []Edit) map[string]string {
	t.Helper()
	changed := map[string]string{}
	for _, e := range edits {
		file, source := e.find(t)
		changed[file] = strings.ReplaceAll(cmp.Or(changed[file], source), e.Old, e.New)
	}
	return changed
}

// find returns the absolute path and the content of the file that an edit changes.
func (e Edit) find(t *testing.T) (file, source string) {
	t.Helper()
	files, _ := filepath.Glob(filepath.Join(moduleRoot(t), e.Dir, "*.go")) // the pattern is valid
	found := 0
	for _, name := range files {
		content, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.HasSuffix(name, "_test.go") && strings.Contains(string(content), e.Old) {
			file = name
			source = string(content)
			found++
		}
	}
	if found != 1 {
		t.Fatalf("%d files of %s have %q: adapt the planted bug to the new code", found, e.Dir, e.Old)
	}
	return file, source
}

// moduleRoot returns the nearest directory with a go.mod, from that of the test upwards.
func moduleRoot(t *testing.T) string {
	t.Helper()
	dir, err := os.Getwd()
	for err == nil && dir != filepath.Dir(dir) {
		if _, missing := os.Stat(filepath.Join(dir, "go.mod")); missing == nil {
			return dir
		}
		dir = filepath.Dir(dir)
	}
	t.Fatalf("the test does not run in a module: %v", err)
	return ""
}

// Build returns the path of a test binary of the current package that has the edits.
func Build(t *testing.T, edits []Edit) string {
	t.Helper()
	dir := t.TempDir()
	write := func(name string, content []byte) string {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, name)
	}

	replaced := map[string]string{}
	for file, source := range Apply(t, edits) {
		replaced[file] = write(fmt.Sprint(len(replaced), ".go"), []byte(source))
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replaced})
	if err != nil {
		t.Fatal(err)
	}

	binary := filepath.Join(dir, "planted.test")
	build := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-tags=invariants", "-ldflags=-s",
		"-overlay", write("overlay.json", overlay), "-o", binary)
	if output, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	return binary
}
