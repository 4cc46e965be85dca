//go:build e2e

package machines

import (
	"os"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// readme returns the one command in the README's section on installation that starts with prefix, without its comment.
// The pairs in replace are what an administrator has to fill in.
func readme(t *testing.T, prefix string, replace ...string) string {
	t.Helper()
	text, err := os.ReadFile("../../README.md")
	e2e.Must(t, err)
	_, section, _ := strings.Cut(string(text), "\n## Install a cluster\n")
	section, _, _ = strings.Cut(section, "\n## ")
	// The tests' machines have a mounted disk instead of a blank drive.
	section = strings.ReplaceAll(section, "--disk /dev/nvme1n1 --format", "--disk /srv/d1")
	var found []string
	for line := range strings.Lines(section) {
		if strings.HasPrefix(line, "    "+prefix) {
			command, _, _ := strings.Cut(line, " # ")
			found = append(found, strings.NewReplacer(replace...).Replace(strings.TrimSpace(command)))
		}
	}
	if len(found) != 1 {
		t.Fatalf("the README has %d commands that start with %q, want 1", len(found), prefix)
	}
	return found[0]
}
