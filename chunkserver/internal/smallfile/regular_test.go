package smallfile

import (
	"errors"
	"os"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// Root reads these files on disks that come from elsewhere.
func TestOnlyRegularFilesAreRead(t *testing.T) {
	dir := t.TempDir()
	f := File{FS: vfs.OS(), Dir: dir, Name: "regular", Magic: "magic678"}
	err := errors.Join(f.Replace([]byte("record")), os.Symlink("regular", dir+"/link"), syscall.Mkfifo(dir+"/pipe", 0o600))
	if err != nil {
		t.Fatal(err)
	}
	for _, f.Name = range []string{"regular", "link", "pipe"} {
		record, err := f.Read()
		if want := f.Name == "regular"; (err == nil) != want || (string(record) == "record") != want {
			t.Errorf("%s: %q, %v", f.Name, record, err)
		}
	}
}
