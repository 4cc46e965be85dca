package checker

import (
	"bytes"
	"errors"
	"testing"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// TestBook: versions hold what was there, what is on the disk is there after a start, and the checks see if it is not so.
func TestBook(t *testing.T) {
	fs := vfstest.NewMem()
	index := pebblevfs.NewMem()
	chunk := layout.ChunkID{Volume: 1}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	open := func() *blockstore.Store {
		s, err := blockstore.Open(fs, "store", blockstore.Identity{Cluster: [16]byte{1}, Chunkserver: 1}, blockstore.Options{
			IndexFS: index, GrowStep: blockstore.GrowStepMin, FlushWriters: 1,
		})
		must(err)
		return s
	}
	s := open()
	c, err := s.Create(1)
	must(err)
	b := newBook(2 * layout.BlockSize)
	for i := range 3 {
		must(errors.Join(c.Write(chunk, 0, bytes.Repeat([]byte{byte(i)}, layout.BlockSize), nil), b.Take(c, chunk)))
	}
	must(b.Check(c, chunk))
	if d := durableVersions(s, 1); len(d) > 0 {
		t.Errorf("%v are on the disk without a checkpoint", d)
	}
	must(errors.Join(deleteVersion(c, 1, 2), s.Commit([]*blockstore.Frozen{c.Freeze(nil)})))
	d := durableVersions(s, 1)
	must(deleteVersion(c, 1, 1))
	if d.Check(s, 1) == nil {
		t.Error("a version that is not there is not missed")
	}
	must(s.Close())
	s = open()
	defer s.Close() //nolint:errcheck // in memory
	c, err = s.Copyset(1)
	must(errors.Join(err, d.Check(s, 1), b.Check(c, chunk)))
	b.crcs[2]++
	if b.Check(c, chunk) == nil {
		t.Error("a version that holds something else is not noticed")
	}
	b.crcs = b.crcs[:2]
	if b.Check(c, chunk) == nil {
		t.Error("a version that nobody took is not noticed")
	}
}
