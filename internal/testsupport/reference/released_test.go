package reference

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestReferenceRoutes reads the fixed HTTP routes from the source, because a ServeMux does not list its patterns.
func TestReferenceRoutes(t *testing.T) {
	registration := regexp.MustCompile(`(?m)^\s*\w+\.Handle(?:Func)?\("([^"]+)",`)
	var lines []string
	for server, dir := range map[string]string{"console": "internal/admin/console", "csi": "internal/hosts/csi", "daemon": "internal/machine/daemon"} {
		files, err := filepath.Glob(Path(t, dir+"/*.go"))
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			if strings.HasSuffix(file, "_test.go") {
				continue
			}
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			for _, match := range registration.FindAllStringSubmatch(string(text), -1) {
				lines = append(lines, server+" "+match[1])
			}
		}
	}
	Released(t, "routes", lines)
}

func TestReleasedCatches(t *testing.T) {
	dir := t.TempDir()
	checkReleases(t, dir, "fields", []string{"size integer", "note string optional", "size integer"}, "1.0")
	stored, err := os.ReadFile(filepath.Join(dir, "1.0", "fields.txt"))
	if string(stored) != "note string optional\nsize integer\n" {
		t.Fatalf("stored %q, %v", stored, err)
	}
	for _, c := range []struct{ name, kind, lines, want string }{
		{"unchanged", "fields", "size integer,note string optional", ""},
		{"added", "fields", "size integer,note string optional,id string", ""},
		{"no longer optional", "fields", "size integer,note string", ""},
		{"removed", "fields", "size integer", "release 1.0 are removed or changed:\n\tnote string optional\nOther"},
		{"renamed", "fields", "bytes integer,note string", ":\n\tsize integer\nOther"},
		{"other type", "fields", "size string,note string", ":\n\tsize integer\nOther"},
		{"now optional", "fields", "size integer optional,note string", ":\n\tsize integer\nOther"},
		{"no list", "flags", "size integer", "has a list flags.txt"},
	} {
		r := &recorder{TB: t}
		checkReleases(r, dir, c.kind, strings.Split(c.lines, ","), "")
		if !strings.Contains(r.errors, c.want) || c.want == "" && r.errors != "" {
			t.Errorf("%s: got %q, want %q", c.name, r.errors, c.want)
		}
	}
}
