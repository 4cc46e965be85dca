package blockstore

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// The summary and the change lists in the index are valid only with their markers. A release that did not maintain them took
// a marker for a leftover of a crash, and durably deleted it before it changed anything. So Open rebuilds the summary of a
// store that such a release has used, and History.ListChanges its lists.

// HasOldFormat reports whether dir has a store in a format below 6, which releases before 0.6.0 can still open. It
// fails if there is no store. It reads one small file and writes nothing, so the store may be open.
func HasOldFormat(fs vfs.FS, dir string) (bool, error) {
	h, err := disk.LoadHeader(fs, dir)
	return err == nil && h.Old, err
}

// raiseFormat durably gives the directory format 6, which releases before 0.6.0 refuse. Those could not read what a
// checkpoint writes, so it must precede the first one. It converts no data: leaves without dates stay valid.
func (s *Store) raiseFormat(h disk.Header) error {
	if h.Old {
		return disk.WriteHeader(s.fs, s.dir, h)
	}
	// The last process may have ended between the rename and its sync.
	if err := vfs.SyncDir(s.fs, s.dir); err != nil {
		return disk.WrapIO("identity", err)
	}
	return nil
}
