package blockstore

import (
	"cmp"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"path"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/image"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// Open opens the store in dir, or creates one if dir is missing or empty. It rejects a directory that belongs to
// another cluster or chunkserver (*ForeignError), has an unsupported format (*VersionError), is in use (*LockedError)
// or is damaged (*CorruptError), and does not modify it. Open raises an old format (stored_old.go). It reads only the
// summary of the index, unless it has to rebuild that from the leaves. All files are in fs, except for the index, which
// is under dir/index in Options.IndexFS.
func Open(fs vfs.FS, dir string, id Identity, opts Options) (*Store, error) {
	if err := opts.Validate(); err != nil {
		return nil, err
	}
	setDefaults(&opts)
	if _, _, err := disk.ReadHeader(fs, dir, id); err != nil {
		return nil, err
	}
	if err := disk.MakeDir(fs, dir); err != nil {
		return nil, err
	}
	lock, err := fs.Lock(path.Join(dir, disk.LockName))
	if errors.Is(err, vfs.ErrLocked) {
		return nil, &LockedError{Dir: dir, Err: err}
	}
	if err != nil {
		return nil, &IOError{Op: "lock", Err: err}
	}
	s := newStore(fs, dir, opts, lock)
	if err := s.open(fs, dir, id); err != nil {
		return nil, errors.Join(err, s.closeFiles())
	}
	if s.concurrent() {
		s.preloader.start()
	}
	return s, nil
}

// Exists reports whether dir has a store. If that cannot be told, it returns true, and leaves the error to Open.
func Exists(fs vfs.FS, dir string) bool {
	_, err := fs.Stat(path.Join(dir, disk.IdentityName))
	return !errors.Is(err, os.ErrNotExist)
}

// setDefaults replaces zero values with the defaults.
func setDefaults(o *Options) {
	d := DefaultOptions()
	o.GrowStep = cmp.Or(o.GrowStep, d.GrowStep)
	o.CacheSize = cmp.Or(o.CacheSize, d.CacheSize)
	o.IndexCacheSize = cmp.Or(o.IndexCacheSize, d.IndexCacheSize)
	o.DeferBelow = cmp.Or(o.DeferBelow, d.DeferBelow)
	o.DeferredBytes = cmp.Or(o.DeferredBytes, d.DeferredBytes)
	o.FlushWriters = cmp.Or(o.FlushWriters, disk.FlushWriters)
	o.searchAbove = cmp.Or(o.searchAbove, searchAbove)
	if o.IndexFS == nil {
		o.IndexFS = disk.OSIndexFS()
	}
	if o.Random == nil {
		o.Random = rand.Reader
	}
	if o.Logger == nil {
		o.Logger = zap.NewNop()
	}
}

// concurrent reports whether the store may start goroutines.
func (s *Store) concurrent() bool { return s.opts.FlushWriters > 1 }

func newStore(fs vfs.FS, dir string, opts Options, lock io.Closer) *Store {
	s := &Store{opts: opts, fs: fs, dir: dir, lock: lock, pressure: make(chan struct{}, 1)}
	s.file = disk.NewFile(fs, dir, opts.Capacity, opts.Reserve, opts.GrowStep, opts.FlushWriters)
	s.poison = disk.NewPoison(opts.Logger)
	s.cache = content.NewCache(opts.CacheSize, s.all)
	s.buffers.New = func() any { return new([layout.BlockSize]byte) }
	s.entries.New = func() any { return new([]extent.Entry) }
	s.mu.copysets = make(map[layout.CopysetID]*Copyset)
	s.mu.suspended = make(map[layout.CopysetID]*image.Staging)
	s.target = &image.Target{File: s.file, Space: incoming{s}}
	return s
}

// open creates or opens the files. The directory must be locked.
func (s *Store) open(fs vfs.FS, dir string, id Identity) error {
	// The last holder of the lock may have changed the header since it was read without the lock.
	i, ok, err := disk.ReadHeader(fs, dir, id)
	if err != nil {
		return err
	}
	if !ok || i.State == disk.StateFormatting {
		if i, err = s.format(fs, dir, id); err != nil {
			return err
		}
	} else if err := s.openFiles(dir, i.Store); err != nil {
		return err
	}
	if err := s.raiseFormat(i); err != nil {
		return err
	}
	s.file.ProbeMaxSize()
	s.target.Maps = s.index
	l := loader{s: s, live: make(map[uint64]*found)}
	if err := l.load(); err != nil {
		return err
	}
	return s.loadStagings()
}

// format creates the files of an empty store. If a crash interrupts it, the next Open starts over.
func (s *Store) format(fs vfs.FS, dir string, id Identity) (disk.Header, error) {
	i := disk.Header{Owner: id, State: disk.StateFormatting}
	if _, err := io.ReadFull(s.opts.Random, i.Store[:]); err != nil {
		return i, &IOError{Op: "random", Err: err}
	}
	if err := vfs.SyncDir(fs, path.Dir(dir)); err != nil {
		return i, disk.WrapIO("format", err)
	}
	if err := disk.WriteHeader(fs, dir, i); err != nil {
		return i, err
	}
	if err := s.file.Format(i.Store); err != nil {
		return i, disk.WrapIO("format", err)
	}
	x, err := disk.OpenIndex(dir, s.opts.IndexFS, s.opts.IndexCacheSize, true, s.poison)
	if err != nil {
		return i, err
	}
	s.index = x
	b := x.DB.NewBatch()
	defer b.Close() //nolint:errcheck // Close cannot fail here
	if err := b.Set(extent.StoreKey(), append([]byte{extent.StoreRecordVersion}, i.Store[:]...), nil); err != nil {
		return i, &IOError{Op: "index", Err: err}
	}
	if err := s.index.Write(b); err != nil {
		return i, err
	}
	if err := vfs.SyncDir(fs, dir); err != nil {
		return i, disk.WrapIO("format", err)
	}
	i.State = disk.StateFormatted
	if err := disk.WriteHeader(fs, dir, i); err != nil {
		return i, err
	}
	return i, s.file.Open(i.Store)
}

// openFiles opens the files of a store and checks that they belong together.
func (s *Store) openFiles(dir string, store [16]byte) error {
	if err := s.file.Open(store); err != nil {
		return err
	}
	x, err := disk.OpenIndex(dir, s.opts.IndexFS, s.opts.IndexCacheSize, false, s.poison)
	if err != nil {
		return err
	}
	s.index = x
	v, err := x.Value(extent.StoreKey())
	switch {
	case err != nil:
		return err
	case len(v) == 0:
		return &CorruptError{What: "index: no store record"}
	case v[0] != extent.StoreRecordVersion:
		return &VersionError{What: "index", Have: uint32(v[0]), Knows: extent.StoreRecordVersion}
	case len(v) != extent.StoreRecordLen || [16]byte(v[1:]) != store:
		return &CorruptError{What: "index: belongs to another store"}
	}
	return nil
}
