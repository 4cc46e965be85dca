package disk

import (
	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// OSIndexFS returns the operating system's file system for the index. Unlike with Pebble's own, a goroutine that waits for a
// read or a sync releases its processor.
func OSIndexFS() pebblevfs.FS { return osIndexFS{pebblevfs.Default} }

type osIndexFS struct{ pebblevfs.FS }

func (fs osIndexFS) Open(name string, opts ...pebblevfs.OpenOption) (pebblevfs.File, error) {
	f, err := fs.FS.Open(name, opts...)
	return newOSIndexFile(f, name, err)
}

func (fs osIndexFS) Create(name string, c pebblevfs.DiskWriteCategory) (pebblevfs.File, error) {
	f, err := fs.FS.Create(name, c)
	return newOSIndexFile(f, name, err)
}

func (fs osIndexFS) OpenDir(name string) (pebblevfs.File, error) {
	f, err := fs.FS.OpenDir(name)
	return newOSIndexFile(f, name, err)
}

// osIndexFile is a file of Pebble, which never closes one that is in use.
type osIndexFile struct {
	pebblevfs.File
	descriptor vfs.Descriptor
}

func newOSIndexFile(f pebblevfs.File, name string, err error) (pebblevfs.File, error) {
	if err != nil {
		return nil, err
	}
	return &osIndexFile{f, vfs.Descriptor{FD: int(f.Fd()), Name: name}}, nil
}

func (f *osIndexFile) ReadAt(p []byte, off int64) (int, error) { return f.descriptor.ReadAt(p, off) }
func (f *osIndexFile) Sync() error                             { return f.descriptor.Sync() }
func (f *osIndexFile) SyncData() error                         { return f.descriptor.SyncData() }

// Close makes any later call fail, instead of reaching another file with the same descriptor.
func (f *osIndexFile) Close() error {
	f.descriptor.FD = -1
	return f.File.Close()
}
