package reference

import (
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// releasesDir has a directory for each release, with one list for each kind of name.
const releasesDir = "test/lint/testdata/api"

// Optional ends the line of something that may be absent. A later release may drop the suffix, but not add it.
const Optional = " optional"

var release = flag.String("reference.release", "", "also store the lists of names under this release")

// Released checks that lines, which describe the current names of one kind, include those of every stored release.
func Released(t testing.TB, kind string, lines []string) {
	t.Helper()
	checkReleases(t, Path(t, releasesDir), kind, lines, *release)
}

// checkReleases compares lines with the lists in dir. If none is missing and newRelease is set, it stores them.
func checkReleases(t testing.TB, dir, kind string, lines []string, newRelease string) {
	t.Helper()
	current := map[string]bool{}
	for _, line := range lines {
		current[line] = true
	}
	files, err := filepath.Glob(filepath.Join(dir, "*", kind+".txt"))
	if err != nil {
		t.Fatal(err)
	}
	if len(files) == 0 && newRelease == "" {
		t.Errorf("no release in %s has a list %s.txt", dir, kind)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		missing := slices.DeleteFunc(strings.Split(strings.TrimSpace(string(text)), "\n"), func(line string) bool {
			return current[line] || current[strings.TrimSuffix(line, Optional)]
		})
		if len(missing) > 0 {
			t.Errorf("these %s of release %s are removed or changed:\n\t%s\n"+
				"Other programs rely on them. Restore them, and add any new form beside the old one. Do not edit %s.",
				kind, filepath.Base(filepath.Dir(file)), strings.Join(missing, "\n\t"), file)
		}
	}
	if newRelease == "" || t.Failed() {
		return
	}
	if err := os.MkdirAll(filepath.Join(dir, newRelease), 0o755); err != nil {
		t.Fatal(err)
	}
	text := strings.Join(slices.Compact(slices.Sorted(slices.Values(lines))), "\n") + "\n"
	if err := os.WriteFile(filepath.Join(dir, newRelease, kind+".txt"), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}
