package machine

import (
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestSystemDisks(t *testing.T) {
	dir := t.TempDir()
	got := systemDisks(filepath.Join(dir, "missing"), dir, filepath.Dir(dir))
	if len(got) != 1 || got[0].GetDir() != dir || got[0].GetCapacity() == 0 {
		t.Errorf("two directories of one file system are %v", got)
	}
	fs := &unix.Statfs_t{Bsize: 10, Blocks: 100, Bfree: 30, Bavail: 25, Files: 8, Ffree: 1}
	if d := newSystemDisk(dir, fs); d.GetUsed() != 700 || d.GetCapacity() != 950 {
		t.Errorf("with blocks for root: %v", d)
	}
	fs.Ffree = 0
	if d := newSystemDisk(dir, fs); d.GetUsed() != d.GetCapacity() {
		t.Errorf("without inodes: %v", d)
	}
}
