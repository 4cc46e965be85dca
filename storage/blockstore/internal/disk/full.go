package disk

import (
	"errors"
	"fmt"
	"path"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// The index handles a full file system, or a process that is out of file descriptors, as follows:
//
//   - Pebble itself retries writing a table until it succeeds.
//   - Pebble cannot recover from a failed manifest write, so it never sees this error: the write waits for free space
//     (manifestFS).
//   - Pebble blocks writes indefinitely while it cannot flush or compact, so writers call CheckSpace first.

// isTransient reports whether an index error may be temporary. Pebble rewrites a table from the start, so it does not
// matter which step failed.
func isTransient(err error) bool { return isFull(err) || vfs.IsShortage(err) }

// WrapIndex wraps an error from reading the index, for which Pebble may have had to open a file.
func WrapIndex(err error) error {
	if isTransient(err) {
		return fmt.Errorf("%w: index: %w", ErrNoSpace, err)
	}
	return &IOError{Op: "index", Err: err}
}

// fullPause is the delay before a manifest write is retried.
const fullPause = 20 * time.Millisecond

// fullness tracks whether Pebble's most recent writes ran out of space.
type fullness struct {
	// flush is the outcome of the last flush. merge is the error of the last compaction if it ran out of space, and
	// otherwise nil.
	flush atomic.Pointer[flushEnd]
	merge atomic.Pointer[error]
	// opened is set while writes of the manifest may wait.
	opened atomic.Bool
}

// flushEnd is the outcome of a flush. err is set if it ran out of space. next is closed when the next flush ends.
type flushEnd struct {
	err  error
	next chan struct{}
}

// ended records the outcome of a flush.
func (f *fullness) ended(err error) {
	if old := f.flush.Swap(&flushEnd{err, make(chan struct{})}); old != nil {
		close(old.next)
	}
}

// listen subscribes to the outcomes of flushes and compactions.
func (f *fullness) listen(l *pebble.EventListener) {
	l.FlushEnd = func(i pebble.FlushInfo) {
		if i.Err == nil || isTransient(i.Err) {
			f.ended(i.Err)
		}
	}
	l.CompactionEnd = func(i pebble.CompactionInfo) {
		if i.Err != nil && isTransient(i.Err) {
			f.merge.Store(&i.Err)
		} else {
			f.merge.Store(nil)
		}
	}
}

// CheckSpace returns ErrNoSpace if the index cannot accept writes until the file system has free space. If the last
// flush ran out of space, it waits for the next attempt.
func (x *Index) CheckSpace() error {
	if last := x.full.flush.Load(); last.err != nil {
		if err := x.await(nil, last); err != nil {
			return err
		}
	}
	if err := x.full.merge.Load(); err != nil && x.DB.Metrics().Levels[0].Sublevels >= indexFlushesMax-1 {
		return fmt.Errorf("%w: index: %w", ErrNoSpace, *err)
	}
	return nil
}

// await waits until done is closed or a flush after last runs out of space. If done is nil, it waits for the next flush
// to end.
func (x *Index) await(done <-chan struct{}, last *flushEnd) error {
	for {
		select {
		case <-done:
			// A failed manifest sync looks like a successful flush, but has already poisoned the store.
			return x.poison.Err()
		case <-x.poison.Done():
			return x.poison.Err()
		case <-last.next:
		}
		last = x.full.flush.Load()
		if last.err != nil {
			return fmt.Errorf("%w: index: %w", ErrNoSpace, last.err)
		}
		if done == nil {
			return nil
		}
	}
}

// manifestFS makes writes of the manifest, and of the marker file that names it, wait for free space.
type manifestFS struct {
	pebblevfs.FS
	full *fullness
}

// retryWhileFull retries try while the file system is full.
func (f *fullness) retryWhileFull(try func() error) error {
	for waited := false; ; waited = true {
		err := try()
		if err == nil && waited {
			f.ended(nil)
		}
		if err == nil || !isTransient(err) || !f.opened.Load() {
			return err
		}
		f.ended(err)
		time.Sleep(fullPause)
	}
}

func (m manifestFS) syncDir(name string) error {
	dir, err := m.FS.OpenDir(name)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// Create implements pebblevfs.FS.
func (m manifestFS) Create(name string, c pebblevfs.DiskWriteCategory) (file pebblevfs.File, err error) {
	base := path.Base(name)
	manifest := strings.HasPrefix(base, "MANIFEST")
	if !manifest && !strings.HasPrefix(base, "marker") {
		return m.FS.Create(name, c)
	}
	err = m.full.retryWhileFull(func() (err error) {
		// Pebble syncs the directory only after it has created both. A crash could keep the marker, and lose its manifest.
		if !manifest {
			if err := m.syncDir(path.Dir(name)); err != nil {
				return err
			}
		}
		file, err = m.FS.Create(name, c)
		return err
	})
	if err == nil && manifest {
		file = &manifestFile{file, m.full}
	}
	return file, err
}

// Remove implements pebblevfs.FS. Pebble removes the old marker before it syncs the new one, so a crash could leave neither.
// If the sync fails, Pebble keeps the old marker and removes it later.
func (m manifestFS) Remove(name string) error {
	if strings.HasPrefix(path.Base(name), "marker") {
		if err := m.syncDir(path.Dir(name)); err != nil {
			return err
		}
	}
	return m.FS.Remove(name)
}

type manifestFile struct {
	pebblevfs.File
	full *fullness
}

// Write implements pebblevfs.File.
func (m *manifestFile) Write(p []byte) (n int, err error) {
	err = m.full.retryWhileFull(func() error {
		k, err := m.File.Write(p[n:])
		n += k
		return err
	})
	return n, err
}
