package disk

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// LoadHeader reads IDENTITY, whoever the owner is. It returns *extent.CorruptError if there is none.
func LoadHeader(fsys vfs.FS, dir string) (Header, error) {
	i, ok, err := ReadHeader(fsys, dir, Identity{})
	var foreign *ForeignError
	if errors.As(err, &foreign) {
		i, ok, err = ReadHeader(fsys, dir, foreign.Have)
	}
	if err == nil && !ok {
		err = &extent.CorruptError{What: "IDENTITY: the file is missing"}
	}
	return i, err
}

// readOnlyIndex is the file system of an index that is opened read-only. Pebble locks even such an index, so Lock is a
// no-op: either the lock on the whole directory keeps others out, or the directory is not writable.
type readOnlyIndex struct{ pebblevfs.FS }

func (readOnlyIndex) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

func refused(op, name string) error { return fmt.Errorf("index: %s %s: %w", op, name, syscall.EROFS) }

func (readOnlyIndex) Create(name string, _ pebblevfs.DiskWriteCategory) (pebblevfs.File, error) {
	return nil, refused("create", name)
}

func (readOnlyIndex) OpenReadWrite(name string, _ pebblevfs.DiskWriteCategory, _ ...pebblevfs.OpenOption) (pebblevfs.File, error) {
	return nil, refused("write", name)
}

func (readOnlyIndex) ReuseForWrite(_, name string, _ pebblevfs.DiskWriteCategory) (pebblevfs.File, error) {
	return nil, refused("write", name)
}

func (readOnlyIndex) Link(_, name string) error                 { return refused("link", name) }
func (readOnlyIndex) Remove(name string) error                  { return refused("remove", name) }
func (readOnlyIndex) RemoveAll(name string) error               { return refused("remove", name) }
func (readOnlyIndex) Rename(_, name string) error               { return refused("rename", name) }
func (readOnlyIndex) MkdirAll(name string, _ os.FileMode) error { return refused("make", name) }

// ReadIndex opens the Pebble store under dir read-only. It changes nothing and takes no lock.
func ReadIndex(dir string, fs pebblevfs.FS, cacheSize int64) (*Index, error) {
	dir += "/" + indexName
	if err := checkManifest(dir, fs); err != nil {
		return nil, err
	}
	x := &Index{poison: NewPoison(zap.NewNop())}
	cache := pebble.NewCache(cacheSize)
	defer cache.Unref()
	db, err := pebble.Open(dir, &pebble.Options{
		FS: readOnlyIndex{fs}, Cache: cache, DisableWAL: true, ErrorIfNotExists: true, ReadOnly: true, Logger: indexLogger{x.poison},
		Merger: leafMerger,
		// Readers get an error anyway; without a listener Pebble would exit the process.
		EventListener: &pebble.EventListener{
			BackgroundError: func(error) {},
			DataCorruption:  func(pebble.DataCorruptionInfo) {},
		},
	})
	switch {
	case err == nil:
		x.DB = db
		return x, nil
	case errors.Is(err, pebble.ErrDBDoesNotExist), pebble.IsCorruptionError(err):
		return nil, &extent.CorruptError{What: "index", Err: err}
	}
	return nil, &IOError{Op: "index", Err: err}
}
