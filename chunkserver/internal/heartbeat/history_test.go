package heartbeat

import (
	"testing"

	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// TestHistoryFile: the newest mark outlives a restart. A damaged file is as good as none.
func TestHistoryFile(t *testing.T) {
	fs := vfstest.NewMem()
	told := func() string {
		t.Helper()
		i, err := OpenIdentity(fs, "d")
		if err != nil {
			t.Fatal(err)
		}
		return string(i.history.latest())
	}
	if mark := told(); mark != "" {
		t.Errorf("a new directory has the mark %q", mark)
	}
	i, err := OpenIdentity(fs, "d")
	if err != nil {
		t.Fatal(err)
	}
	if !i.history.update([]byte("a mark")) {
		t.Error("the first mark is not to be stored")
	}
	if err := i.history.persist(); err != nil {
		t.Fatal(err)
	}
	if i.history.update([]byte("a later mark")) {
		t.Error("the next mark is to be stored at once")
	}
	if mark := told(); mark != "a mark" {
		t.Errorf("the mark is %q", mark)
	}
	f, err := fs.Open("d/HISTORY", vfs.CreateMissing)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt([]byte("x"), 3); err != nil {
		t.Fatal(err)
	}
	f.Close()
	if mark := told(); mark != "" {
		t.Errorf("a damaged file has the mark %q", mark)
	}
}
