package checker

import (
	"bytes"
	"testing"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

var chunk = layout.ChunkID{Volume: 1}

// makeReplica returns one that has applied so much, and holds a block of bytes b, damaged on its disk if that is said.
func makeReplica(t *testing.T, applied uint64, b byte, damage bool) replica {
	t.Helper()
	fs := vfstest.NewMem()
	s, err := blockstore.Open(fs, "store", blockstore.Identity{Cluster: [16]byte{1}, Chunkserver: 1}, blockstore.Options{
		IndexFS: pebblevfs.NewMem(), GrowStep: blockstore.GrowStepMin, DeferBelow: -1, FlushWriters: 1,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	c, err := s.Create(1)
	if err != nil {
		t.Fatal(err)
	}
	data := bytes.Repeat([]byte{b}, layout.BlockSize)
	if err := c.Write(chunk, 0, data, nil); err != nil {
		t.Fatal(err)
	}
	if !damage {
		return replica{applied, c}
	}
	f, err := fs.Open("store/blocks", vfs.ReadWrite)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close() //nolint:errcheck // in memory
	got := make([]byte, layout.BlockSize)
	for at := int64(layout.BlockSize); !bytes.Equal(got, data); at += layout.BlockSize {
		if _, err := f.ReadAt(got, at); err != nil {
			t.Fatal(err)
		}
		if bytes.Equal(got, data) {
			_, err = f.WriteAt([]byte{^b}, at)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return replica{applied, c}
}

func TestBlock(t *testing.T) {
	for _, x := range []struct {
		what     string
		replicas []replica
		lost     bool
	}{
		{"nobody answers", nil, false},
		{"all are good", []replica{makeReplica(t, 9, 1, false), makeReplica(t, 9, 1, false)}, false},
		{"one is good", []replica{makeReplica(t, 9, 1, true), makeReplica(t, 9, 1, true), makeReplica(t, 9, 1, false)}, false},
		{"all are damaged", []replica{makeReplica(t, 9, 1, true), makeReplica(t, 9, 1, true), makeReplica(t, 9, 1, true)}, true},
		{"one lags and has the block", []replica{makeReplica(t, 3, 1, false), makeReplica(t, 9, 1, true), makeReplica(t, 9, 1, true)}, false},
		{"one lags and has what was before", []replica{makeReplica(t, 3, 2, false), makeReplica(t, 9, 1, true), makeReplica(t, 9, 1, true)}, true},
		{"one lags and is damaged too", []replica{makeReplica(t, 9, 1, true), makeReplica(t, 3, 1, true)}, true},
		{"only what lags is damaged", []replica{makeReplica(t, 9, 1, false), makeReplica(t, 3, 1, true)}, false},
	} {
		if got := lost(chunk, x.replicas); got != x.lost {
			t.Errorf("%s: lost %v", x.what, got)
		}
	}
}
