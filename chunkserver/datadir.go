package chunkserver

import (
	"errors"
	"fmt"
	"path"
	"syscall"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// probeName is a file that is created and removed at every startup.
const probeName = "probe"

// checkDir rejects a directory whose file system cannot hold a store. Otherwise the store, and all its replicas, would
// fail on the first write.
func (s *Server) checkDir() error {
	fs, dir := s.opts.FS, s.cfg.Dir
	f, err := fs.Create(path.Join(dir, probeName))
	if err != nil {
		return nil //nolint:nilerr // a full or broken disk is reported when the store is opened
	}
	err = f.Preallocate(0, layout.BlockSize, false)
	_ = f.Close()
	_ = fs.Remove(path.Join(dir, probeName))
	if errors.Is(err, syscall.EOPNOTSUPP) {
		return fmt.Errorf("chunkserver: %s is on a file system without fallocate, such as ext2, ext3 and some NFS: use ext4 or XFS", dir)
	}
	if _, err := fs.Stat(path.Join(dir, "store")); err == nil {
		return nil // already in use
	}
	margin := multiraft.Default().SpaceMargin
	if s.cfg.Capacity > 0 {
		margin = min(margin, s.cfg.Capacity/16)
	}
	if space, err := fs.Space(dir); err == nil && space.Total <= s.cfg.Reserve+margin {
		return fmt.Errorf("chunkserver: the file system of %s has %d MiB, and %d MiB are kept free (reserve-bytes): nothing would be left for data",
			dir, space.Total>>20, (s.cfg.Reserve+margin)>>20)
	}
	return nil
}
