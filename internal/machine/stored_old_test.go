package machine

import (
	"errors"
	"path/filepath"
	"testing"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/blockstore/blockstoretest"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// diskWithStore returns a disk with an empty store in the current format.
func diskWithStore(t *testing.T) Disk {
	d := Disk{Dir: t.TempDir()}
	opts := blockstore.DefaultOptions()
	opts.Reserve = 0
	store, err := blockstore.Open(vfs.OS(), filepath.Join(d.Dir, "store"), blockstore.Identity{Cluster: [16]byte{1}, Chunkserver: 1}, opts)
	if err != nil {
		t.Fatal(err)
	}
	if err := store.Close(); err != nil {
		t.Fatal(err)
	}
	return d
}

// TestCheckDiskFormats: only a disk in the current format outweighs one in an old format.
func TestCheckDiskFormats(t *testing.T) {
	current, old := diskWithStore(t), diskWithStore(t)
	if err := blockstoretest.Downgrade(vfs.OS(), pebblevfs.Default, filepath.Join(old.Dir, "store"), blockstoretest.Undated); err != nil {
		t.Fatal(err)
	}
	blank := Disk{Dir: t.TempDir()}
	missing := Disk{Dir: filepath.Join(t.TempDir(), "unmounted")}

	for name, c := range map[string]struct {
		disks []Disk
		want  error
	}{
		"no disks":        {nil, nil},
		"only blank":      {[]Disk{blank}, nil},
		"old":             {[]Disk{old}, errOldDisks},
		"old and current": {[]Disk{old, current}, nil},
		"old and blank":   {[]Disk{old, blank}, errOldDisks},
		"missing and old": {[]Disk{missing, old}, errOldDisks},
	} {
		if err := checkDiskFormats(&Config{Disks: c.disks}); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
}
