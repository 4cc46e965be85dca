package blockstore

import (
	"errors"
	"strings"
	"syscall"
	"testing"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/summary"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// tightIndex is a file system of an index that has no space for a flush of more than free bytes.
type tightIndex struct {
	pebblevfs.FS
	free int
}

func (f tightIndex) Create(name string, c pebblevfs.DiskWriteCategory) (pebblevfs.File, error) {
	file, err := f.FS.Create(name, c)
	if err != nil || !strings.Contains(string(c), "flush") {
		return file, err
	}
	return &tightFile{file, f.free}, nil
}

type tightFile struct {
	pebblevfs.File
	free int
}

func (f *tightFile) Write(p []byte) (int, error) {
	f.free -= len(p)
	if f.free < 0 {
		return 0, syscall.ENOSPC
	}
	return f.File.Write(p)
}

// TestSummaryDoesNotFit: a full disk has space for checkpoints, but not for a new summary. Deleting a volume must still
// work, and the next start must not trust what is left of an earlier summary.
func TestSummaryDoesNotFit(t *testing.T) {
	const chunks, free = 3000, 16 << 10
	for name, spoil := range map[string]func(s *Store) error{
		"none": func(s *Store) error {
			b := s.index.DB.NewBatch()
			return errors.Join(disk.DeleteIncarnation(b, summary.MarkerIncarnation), s.index.Write(b))
		},
		"not valid": func(s *Store) error {
			s.journal.Free([]Blocks{{Start: 1, N: 1}})
			s.SaveFreed()
			return s.Err()
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDisk(t)
			s := d.open(t)
			c := create(t, s, 1)
			data := pattern(1, layout.BlockSize)
			for i := range uint32(chunks) {
				mustWrite(t, c, layout.ChunkID{Volume: 1, Index: i}, 0, data)
			}
			mustWrite(t, c, layout.ChunkID{Volume: 2}, 0, data)
			mustCommit(t, s, c.Freeze(nil))
			check(t, errors.Join(spoil(s), s.Close()))

			space, err := d.fs.Space(testDir)
			check(t, err)
			d.fs.SetCapacity(space.Total - space.Free + free)
			opts := d.opts
			opts.IndexFS = tightIndex{d.index, free}
			s, err = Open(d.fs, testDir, testID, opts)
			check(t, err)
			defer s.Close() //nolint:errcheck // for failures
			c = mustCopyset(t, s, 1)
			check(t, c.DeleteVolume(2))
			mustCommit(t, s, c.Freeze(nil))
			freeDeleted(t, s, chunks*layout.BlockSize)
			check(t, s.Close())

			d.fs.SetCapacity(space.Total)
			d, _ = d.restart(t, true)
			_, s = d.restart(t, false)
			freeDeleted(t, s, chunks*layout.BlockSize)
			mustRead(t, mustCopyset(t, s, 1), layout.ChunkID{Volume: 1}, 0, data)
		})
	}
}
