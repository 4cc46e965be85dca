// Package esxipath gives a test the PATH of an ESXi host, whose busybox lacks common programs such as tr.
package esxipath

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// programs are those that ashlar's scripts and their stand-ins may use. VMware publishes no list, so add one only if users report
// it from real hosts.
var programs = []string{"awk", "cat", "cut", "echo", "grep", "printf", "sed", "seq", "sh", "sleep", "sort", "stty", "test", "true", "wc"}

// New returns a directory with only programs that ESXi has, including the shell sh. All are links to provider, such as "busybox".
// If that is empty, they are this machine's own programs.
func New(t testing.TB, provider string) string {
	t.Helper()
	dir := t.TempDir()
	for _, name := range programs {
		path, err := exec.LookPath(cmp.Or(provider, name))
		if err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(path, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}

	probe := exec.CommandContext(t.Context(), filepath.Join(dir, "sh"), "-c", "! command -v tr")
	probe.Env = []string{"PATH=" + dir}
	out, err := probe.CombinedOutput()
	if err != nil {
		t.Fatalf("the shell finds programs outside its PATH, as that of the package busybox-static does: %v: %s", err, out)
	}
	return dir
}
