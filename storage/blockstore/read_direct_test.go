package blockstore

import (
	"bytes"
	"encoding/binary"
	"slices"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// locate returns the located blocks, or nil.
func locate(c *Copyset, ch layout.ChunkID, first, n uint32, wait bool) *Located {
	var at Located
	if !c.Locate(ch, first*layout.BlockSize, n*layout.BlockSize, wait, &at) {
		return nil
	}
	return &at
}

// finish reads located blocks, and returns nil if the store rejects them.
func (d *testDisk) finish(t *testing.T, at *Located) []byte {
	t.Helper()
	f, err := d.fs.Open(testDir+"/"+disk.BlocksName, vfs.Direct)
	check(t, err)
	r := vfs.Range{Data: vfs.Aligned(int(at.n) * layout.BlockSize), Offset: at.Offset}
	_, r.Err = f.ReadAt(r.Data, r.Offset)
	check(t, f.Close())
	crcs, ok := at.Finish(&r, nil)
	if !ok {
		return nil
	}
	if !slices.Equal(crcs, blockCRCs(r.Data)) {
		t.Error("wrong checksums")
	}
	return r.Data
}

// TestLocate: only whole blocks in one piece of the file bypass the page cache, unless they will probably be read again.
func TestLocate(t *testing.T) {
	d := newDisk(t)
	c, want := mixedChunk(t, d, d.fs)
	expect := func(why string, ch layout.ChunkID, first, n uint32, direct bool) {
		t.Helper()
		at := locate(c, ch, first, n, true)
		if at != nil != direct || direct && !bytes.Equal(d.finish(t, at), want[first*layout.BlockSize:][:n*layout.BlockSize]) {
			t.Errorf("%s: direct is %v, or the bytes are wrong", why, at != nil)
		}
	}
	expect("one block", chunk0, 0, 1, true)
	expect("the same block again", chunk0, 0, 1, false)
	expect("32 KiB", chunk0, 8, 8, true)
	expect("36 KiB", chunk0, 24, 9, false)
	expect("fragmented", chunk0, 4, 2, false)
	expect("a hole", chunk0, 20, 1, false)
	expect("up to a hole", chunk0, 19, 2, false)
	expect("deferred", chunk0, 40, 1, false)
	if c.Locate(chunk0, 50*layout.BlockSize, 512, true, new(Located)) || c.Locate(chunk0, 50*layout.BlockSize+512, layout.BlockSize, true, new(Located)) {
		t.Error("a part of a block is located")
	}

	clone := layout.ChunkID{Volume: chunk0.Volume + 1, Index: chunk0.Index}
	check(t, c.History().Take(chunk0.Volume, 1))
	check(t, c.History().Rebase(clone.Volume, 2, layout.Base{Volume: chunk0.Volume, Version: 1}))
	expect("inherited", clone, 1, 1, false)
	expect("the clone's origin", chunk0, 1, 1, true)
	mustWrite(t, c, clone, 2*layout.BlockSize, want[2*layout.BlockSize:3*layout.BlockSize])
	mustCommit(t, c.s, c.Freeze(nil))
	expect("the clone's own", clone, 2, 1, true)
}

// TestLocateWaitsOnlyIfAllowed: a leaf is read from the index only with wait.
func TestLocateWaitsOnlyIfAllowed(t *testing.T) {
	d := newDisk(t)
	c, want := mixedChunk(t, d, d.fs)
	for i := range uint32(64) { // evicts the leaf
		mustWrite(t, c, layout.ChunkID{Volume: chunk0.Volume, Index: 100 + i}, 0, want[:layout.BlockSize])
		mustCommit(t, c.s, c.Freeze(nil))
	}
	if locate(c, chunk0, 0, 1, false) != nil {
		t.Fatal("the leaf was read")
	}
	for first, wait := range []bool{true, false} {
		if at := locate(c, chunk0, uint32(first), 1, wait); at == nil || d.finish(t, at) == nil {
			t.Errorf("block %d was not read", first)
		}
	}
}

// TestLocateKeepsCachedBlocks: a read that has only waited for its extent map, or for the map's lock, does not go to the disk.
func TestLocateKeepsCachedBlocks(t *testing.T) {
	d := newDisk(t)
	c, _ := mixedChunk(t, d, &readFS{FS: d.fs, cached: true})
	if at := locate(c, chunk0, 0, 1, true); at != nil {
		d.finish(t, at)
		t.Error("a block in the page cache is read directly")
	}
}

func TestFinishRejects(t *testing.T) {
	d := newDisk(t)
	c, want := mixedChunk(t, d, d.fs)
	d.flip(t, addrOf(t, c, chunk0, 11))
	if d.finish(t, locate(c, chunk0, 8, 4, true)) != nil {
		t.Error("a damaged block is accepted")
	}
	if _, ok := locate(c, chunk0, 0, 1, true).Finish(&vfs.Range{Data: want[:layout.BlockSize], Err: syscall.EIO}, nil); ok {
		t.Error("a failed read is accepted")
	}
	settled(t, c.s, c) // no pin is left
}

// selfChecked returns n blocks that each end in their own CRC32C. All such blocks have the same checksum.
func selfChecked(seed uint64, n int) []byte {
	p := pattern(seed, n*layout.BlockSize)
	for b := range slices.Chunk(p, layout.BlockSize) {
		binary.LittleEndian.PutUint32(b[layout.BlockSize-4:], layout.CRC(b[:layout.BlockSize-4]))
	}
	return p
}

// TestLocatedBlockStays: a block that is freed or moved during its read is not reused, which no checksum would show.
func TestLocatedBlockStays(t *testing.T) {
	const blocks = 64
	for name, change := range map[string]func(t *testing.T, c *Copyset){
		"overwritten": func(t *testing.T, c *Copyset) { mustWrite(t, c, chunk0, 0, selfChecked(2, blocks)) },
		"discarded":   func(t *testing.T, c *Copyset) { check(t, c.Discard(chunk0, 0, blocks*layout.BlockSize)) },
		"moved": func(t *testing.T, c *Copyset) {
			if before := addrOf(t, c, chunk0, 0); gatherAll(t, c, chunk0) == 0 || addrOf(t, c, chunk0, 0) == before {
				t.Fatal("the block has not moved")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDisk(t)
			s := d.open(t)
			c := create(t, s, 1)
			mustWrite(t, c, chunk0, 0, selfChecked(1, blocks))
			want := selfChecked(3, 1)
			mustWrite(t, c, chunk0, 0, want)
			settled(t, s, c)

			at := locate(c, chunk0, 0, 1, true)
			change(t, c)
			for round := range uint32(8) {
				for i := range uint32(2 * blocks) {
					mustWrite(t, c, layout.ChunkID{Volume: 9}, i*layout.BlockSize, selfChecked(uint64(10+round), 1))
				}
				mustCommit(t, s, c.Freeze(nil))
				s.Usage()
			}
			if !bytes.Equal(d.finish(t, at), want) {
				t.Error("the block has changed during its read")
			}
			settled(t, s, c)
		})
	}
}

// TestLocatedBlockOutlivesItsCopyset: it is not reused either if the copyset is removed, or replaced by a raft snapshot.
func TestLocatedBlockOutlivesItsCopyset(t *testing.T) {
	empty := imageOf(t, create(t, newDisk(t).open(t), 1), nil)
	for name, end := range map[string]func(t *testing.T, s *Store){
		"removed": func(t *testing.T, s *Store) { check(t, s.Remove(1)) },
		"replaced": func(t *testing.T, s *Store) {
			in, err := s.NewInstaller(1)
			check(t, err)
			defer in.Abort()
			_, err = in.Write(empty)
			check(t, err)
			_, err = in.Finish()
			check(t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDisk(t)
			s := d.open(t)
			c, other := create(t, s, 1), create(t, s, 2)
			want := selfChecked(1, 1)
			mustWrite(t, c, chunk0, 0, want)
			settled(t, s, c)

			at := locate(c, chunk0, 0, 1, true)
			end(t, s)
			for round := range uint64(8) {
				for i := range uint32(128) {
					mustWrite(t, other, chunk0, i*layout.BlockSize, selfChecked(10+round, 1))
				}
				mustCommit(t, s, other.Freeze(nil))
				s.Usage()
			}
			if !bytes.Equal(d.finish(t, at), want) {
				t.Error("the block has changed during its read")
			}
			settled(t, s, other)
		})
	}
}
