//go:build e2e

package hosts

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// otherBuild links the program with another version.
func otherBuild(t *testing.T) string {
	if path := os.Getenv("E2E_OTHER_BINARY"); path != "" {
		return path
	}
	path := filepath.Join(t.TempDir(), "ashlar")
	e2e.Tool(t, 10*time.Minute, "go", "build", "-o", path,
		"-ldflags", "-X github.com/ashlar-storage/ashlar/internal/machine/daemon.stamp=v9.9.9,000000000000,0", "../../cmd/ashlar")
	return path
}

// connections returns the established connections to a portal as the kernel knows them: the initiator's address and port, and
// the inode of the gateway's socket.
func connections(t *testing.T, portal string) (all []string) {
	t.Helper()
	for line := range strings.Lines(e2e.Tool(t, e2e.ToolMax, "ss", "-Htne", "state", "established", "src", portal)) {
		_, inode, _ := strings.Cut(line, "ino:")
		all = append(all, strings.Fields(line)[3]+" "+strings.Fields(inode)[0])
	}
	slices.Sort(all)
	return all
}

// footprint is what a process holds.
type footprint struct {
	descriptors, children int
	// memory is the resident anonymous memory in KiB, and startup the length of the arguments and the environment.
	memory, startup int
}

func footprintOf(t *testing.T, pid int) (f footprint) {
	t.Helper()
	dir := fmt.Sprintf("/proc/%d/", pid)
	read := func(name string) []byte {
		text, err := os.ReadFile(dir + name)
		e2e.Must(t, err)
		return text
	}
	descriptors, err := os.ReadDir(dir + "fd")
	e2e.Must(t, err)
	_, memory, _ := bytes.Cut(read("status"), []byte("RssAnon:"))
	_, err = fmt.Sscan(string(memory), &f.memory)
	e2e.Must(t, err)
	f.descriptors, f.children, f.startup = len(descriptors), len(e2e.ChildrenOf(pid)), len(read("cmdline"))+len(read("environ"))
	return f
}

// checkNoGrowth compares the footprints after the first and the last handovers. Each varies with the load, so the smallest of the
// last ones must not exceed the largest of the first ones. Memory may exceed it by a half.
func checkNoGrowth(t *testing.T, all []footprint) {
	t.Helper()
	const n = 10
	if len(all) < 2*n {
		return // too few to tell growth from variation
	}
	for _, c := range []struct {
		name    string
		value   func(footprint) int
		percent int
	}{
		{"descriptors", func(f footprint) int { return f.descriptors }, 100},
		{"children", func(f footprint) int { return f.children }, 100},
		{"bytes of arguments and environment", func(f footprint) int { return f.startup }, 101},
		{"KiB of memory", func(f footprint) int { return f.memory }, 150},
	} {
		var values []int
		for _, f := range all {
			values = append(values, c.value(f))
		}
		first, last := values[:n], values[len(values)-n:]
		t.Logf("%s: first %v, last %v", c.name, first, last)
		if 100*slices.Min(last) > c.percent*slices.Max(first) {
			t.Errorf("the gateway's %s grow: %v", c.name, values)
		}
	}
}
