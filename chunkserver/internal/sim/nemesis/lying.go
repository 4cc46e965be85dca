package nemesis

import (
	"errors"
	"path"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// LyingFS is a file system that ignores syncs, and loses or misdirects writes. A nil function means correct behavior.
type LyingFS struct {
	vfs.FS
	// Unsynced reports whether syncs of a file are ignored.
	Unsynced func(name string) bool
	// UnsyncedDirs makes directory syncs do nothing.
	UnsyncedDirs bool
	// Write returns the offset to which a write goes, or a negative value to lose it.
	Write func(name string, off int64) int64
}

// Create implements vfs.FS.
func (l *LyingFS) Create(name string) (vfs.File, error) {
	f, err := l.FS.Create(name)
	return l.wrap(name, f, err)
}

// Open implements vfs.FS.
func (l *LyingFS) Open(name string, flags vfs.OpenFlags) (vfs.File, error) {
	f, err := l.FS.Open(name, flags)
	return l.wrap(name, f, err)
}

func (l *LyingFS) wrap(name string, f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return f, err
	}
	return &file{File: f, fs: l, name: name}, nil
}

// OpenDir implements vfs.FS.
func (l *LyingFS) OpenDir(name string) (vfs.Dir, error) {
	d, err := l.FS.OpenDir(name)
	if err == nil && l.UnsyncedDirs {
		return dir{d}, nil
	}
	return d, err
}

type file struct {
	vfs.File
	fs   *LyingFS
	name string
}

// Sync implements vfs.File.
func (f *file) Sync() error {
	if f.fs.Unsynced != nil && f.fs.Unsynced(f.name) {
		return nil
	}
	return f.File.Sync()
}

// WriteAt implements vfs.File.
func (f *file) WriteAt(p []byte, off int64) (int, error) {
	if f.fs.Write != nil {
		off = f.fs.Write(f.name, off)
		if off < 0 {
			return len(p), nil
		}
	}
	return f.File.WriteAt(p, off)
}

type dir struct{ vfs.Dir }

// Sync implements vfs.Dir.
func (dir) Sync() error { return nil }

// invertFiles inverts one bit in each chosen file of a directory, at the given share of its length. Empty files stay as
// they are.
func invertFiles(fs pebblevfs.FS, dir string, chosen func(name string) bool, at float64) error {
	names, err := fs.List(dir)
	for _, name := range names {
		if chosen(name) && err == nil {
			err = invert(fs, path.Join(dir, name), at)
		}
	}
	return err
}

func invert(fs pebblevfs.FS, name string, at float64) error {
	f, err := fs.OpenReadWrite(name, pebblevfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // the changed byte is synced
	info, err := f.Stat()
	if err != nil || info.Size() == 0 {
		return err
	}
	var b [1]byte
	off := int64(at * float64(info.Size()))
	if _, err = f.ReadAt(b[:], off); err != nil {
		return err
	}
	b[0] ^= 1 << (off % 8)
	if _, err = f.WriteAt(b[:], off); err != nil {
		return err
	}
	return f.Sync()
}

// errHidden means that the answered end of a log is damaged and is taken for a torn one.
var errHidden = errors.New("sim: the end of the log is damaged, and looks torn")

// logTail follows a log with a damaged write. After a crash that damage looks like a torn end. The only proof against it
// is a durable later write, which says that the write before was durable.
type logTail struct{ state tailState }

type tailState uint8

const (
	tailSeen    tailState = iota // or there is no damage
	tailDamaged                  // written
	tailHidden                   // and synced, so it was answered
	tailNamed                    // a later write names it
)

// Damage says that the present write is damaged.
func (t *logTail) Damage() { t.state = tailDamaged }

// Next takes an operation on the log after the damaged write.
func (t *logTail) Next(k vfstest.OpKind) {
	switch {
	case k == vfstest.OpSync && t.state == tailDamaged:
		t.state = tailHidden
	case k == vfstest.OpWriteAt && t.state == tailHidden:
		t.state = tailNamed
	case k == vfstest.OpSync && t.state == tailNamed:
		t.state = tailSeen
	}
}

// Hidden reports whether after a crash now the answered end of the log is taken for a torn one.
func (t *logTail) Hidden() bool { return t.state == tailHidden || t.state == tailNamed }
