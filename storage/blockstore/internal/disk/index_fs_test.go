package disk

import (
	"errors"
	"io"
	"io/fs"
	"path"
	"testing"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
)

// TestOSIndexFS: the calls that bypass Pebble's files have their results and errors.
func TestOSIndexFS(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	index, name := OSIndexFS(), path.Join(t.TempDir(), "table")
	if _, err := index.Open(name); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: %v", err)
	}
	w, err := index.Create(name, pebblevfs.WriteCategoryUnspecified)
	must(err)
	dir, err := index.OpenDir(path.Dir(name))
	must(err)
	_, err = w.Write([]byte("leaves"))
	must(errors.Join(err, w.SyncData(), w.Sync(), w.Close(), dir.Sync(), dir.Close()))

	r, err := index.Open(name, pebblevfs.RandomReadsOption)
	must(err)
	p := make([]byte, 4)
	if n, err := r.ReadAt(p, 1); n != 4 || err != nil || string(p) != "eave" {
		t.Errorf("read %q: %v", p[:n], err)
	}
	if n, err := r.ReadAt(p, 4); n != 2 || err != io.EOF { //nolint:errorlint // io.ReaderAt returns it unwrapped
		t.Errorf("read %q at the end: %v", p[:n], err)
	}
	if _, err := w.ReadAt(p, 0); err == nil || w.Sync() == nil { // r may have its descriptor
		t.Error("a closed file can be used")
	}
	must(r.Close())
}
