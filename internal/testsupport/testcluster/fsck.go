package testcluster

import (
	"errors"
	"io"
	"os"
	"path"
	"path/filepath"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// Fsck checks the disk of a chunkserver that is not running, as "ashlar fsck" does. That needs real files, so it works on
// a copy in a temporary directory.
func (c *Cluster) Fsck(s *Chunkserver) (*chunkserver.FsckReport, error) {
	const index = "/store/index"
	d, dir := s.Disk, c.t.TempDir()
	if err := copyTree(d.files, d.dir, dir); err != nil {
		return nil, err
	}
	if _, err := pebblevfs.Clone(d.index, pebblevfs.Default, d.dir+index, dir+index); err != nil {
		return nil, err
	}
	return chunkserver.Fsck(c.t.Context(), dir, true, nil)
}

// copyTree copies a file or directory to the real file system.
func copyTree(fs vfs.FS, from, to string) error {
	info, err := fs.Stat(from)
	if err != nil {
		return err
	}
	if !info.IsDir {
		return copyFile(fs, from, to, info.Size)
	}
	names, err := fs.List(from)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	for _, name := range names {
		if err := copyTree(fs, path.Join(from, name), filepath.Join(to, name)); err != nil {
			return err
		}
	}
	return nil
}

func copyFile(fs vfs.FS, from, to string, size int64) error {
	source, err := fs.Open(from, vfs.ReadOnly)
	if err != nil {
		return err
	}
	data, err := io.ReadAll(io.NewSectionReader(source, 0, size))
	return errors.Join(err, source.Close(), os.WriteFile(to, data, 0o600))
}
