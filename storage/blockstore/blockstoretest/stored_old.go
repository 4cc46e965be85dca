// Package blockstoretest converts stores to the formats that releases before 0.6.0 wrote. Only tests import it.
package blockstoretest

import (
	"encoding/binary"
	"errors"
	"path"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// The formats to which Downgrade converts.
const (
	// Untracked is format 2, whose index records nothing about writes.
	Untracked = 2
	// Undated is format 5, whose index records the last write to each leaf, but not to each block.
	Undated = 5
)

// Downgrade rewrites the closed store in dir as if it had always had an old format. index is its Options.IndexFS.
func Downgrade(fs vfs.FS, index pebblevfs.FS, dir string, format uint16) error {
	x, err := disk.OpenIndex(dir, index, 1<<20, false, disk.NewPoison(zap.NewNop()))
	if err != nil {
		return err
	}
	if err := errors.Join(forgetWrites(x, format), x.Close()); err != nil {
		return err
	}
	return setFormat(fs, dir, format)
}

// forgetWrites stores each leaf whole, without what the format does not record.
func forgetWrites(x *disk.Index, format uint16) error {
	b := x.DB.NewBatch()
	defer b.Close() //nolint:errcheck // Close cannot fail here

	err := x.EachLeaf([]byte{extent.KeyLeaf}, []byte{extent.KeyLeaf + 1}, func(incarnation uint64, id extent.LeafID, l *extent.Leaf) error {
		if format < Undated {
			l.Written = 0
		}
		return b.Set(extent.AppendLeafKey(nil, incarnation, id), l.AppendUndated(nil), nil)
	})
	if err == nil && format < Undated {
		err = x.EachRecord(func(id layout.CopysetID, r extent.Record) error {
			r.Horizon = r.Index
			return b.Set(extent.AppendCopysetKey(nil, id), r.AppendTo(nil), nil)
		})
	}
	if err != nil {
		return err
	}
	return x.Write(b)
}

// setFormat changes the number in IDENTITY.
func setFormat(fs vfs.FS, dir string, format uint16) error {
	const formatAt, checksumAt = 8, 56
	f, err := fs.Open(path.Join(dir, disk.IdentityName), vfs.ReadWrite)
	if err != nil {
		return err
	}

	b := make([]byte, checksumAt)
	if _, err = f.ReadAt(b, 0); err == nil {
		binary.LittleEndian.PutUint16(b[formatAt:], format)
		_, err = f.WriteAt(binary.LittleEndian.AppendUint32(b, extent.Checksum(b)), 0)
	}
	return errors.Join(err, f.Sync(), f.Close())
}
