package raftlog

import (
	"errors"
	"fmt"
	"io"
	iofs "io/fs"
	"path"
	"slices"
	"sync/atomic"
	"syscall"

	"github.com/ashlar-storage/ashlar/storage/raftlog/internal/codec"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

const (
	segmentSuffix  = ".log"
	lockName       = "LOCK"
	distrustedName = "DISTRUSTED"
)

// Up to sparesKept times Options.Spares freed segments are kept as spares. A log that has grown long is likely to do so
// again, and overwriting a file costs half as much as creating one. With the defaults, that covers the files of a
// chunkserver's longest ordinary log: the 16 segments of log-bytes, one above that, and two spares.
const sparesKept = 5

// deletionsMax limits the files that one call deletes. Deleting a segment takes milliseconds, and a retained log frees
// hundreds at once.
const deletionsMax = 4

// directory manages the files of a log: segments and spares. It knows nothing about batches.
type directory struct {
	fs   vfs.FS
	dir  string
	opts Options
	lock io.Closer
	// names is the directory, kept open for syncing, because no file descriptor may be available when a sync is due.
	names vfs.Dir
	pool  *sparePool
	// failed is set once, by the log writer.
	failed atomic.Pointer[FailedError]
	// done is set by Close.
	done atomic.Bool
}

func (d *directory) path(name string) string { return path.Join(d.dir, name) }

// usable returns an error if the log has failed or is closed.
func (d *directory) usable() error {
	if f := d.failed.Load(); f != nil {
		return f
	}
	if d.done.Load() {
		return ErrClosed
	}
	return nil
}

// fail marks the log as failed, leaves a marker for the next Open and returns the error.
func (d *directory) fail(op string, err error) error {
	f := &FailedError{Op: op, Err: err}
	d.failed.Store(f)
	d.distrust(f)
	return f
}

// distrust records on disk that the log must not be opened again. A failing disk may reject this write too, so a caller
// that keeps state elsewhere should also record it there.
func (d *directory) distrust(cause error) {
	made, err := writeMarker(d.fs, d.path(distrustedName), cause)
	if !made { // the name alone is enough, and a rename needs neither a descriptor nor space
		if sp, ok := d.pool.take(true); ok {
			err = d.fs.Rename(d.path(sp.name), d.path(distrustedName))
		}
	}
	if err == nil {
		_ = d.names.Sync() // best effort, see above
	}
}

// isTransient reports whether a directory operation failed for a temporary reason that does not indicate a disk
// failure.
func isTransient(err error) bool { return vfs.IsNoSpace(err) || vfs.IsShortage(err) }

// refuse returns the error for a step that did not change the log: *NoSpaceError if a retry may succeed. Otherwise it
// fails the log.
func (d *directory) refuse(op string, err error) error {
	if isTransient(err) {
		return &NoSpaceError{Err: err}
	}
	return d.fail(op, err)
}

// PrepareSpare creates one zero-filled spare segment if there are fewer than Options.Spares, and reports whether it
// did. It keeps the cost of creating files out of Append and may be called from any goroutine. It returns
// *NoSpaceError, the *FailedError of an earlier failure, ErrClosed, or a file system error, which does not affect the
// log.
func (d *directory) PrepareSpare() (bool, error) {
	if err := d.usable(); err != nil {
		return false, err
	}
	made, err := d.pool.prepare(d.opts.SegmentSize, d.opts.Spares)
	if isTransient(err) {
		return false, &NoSpaceError{Err: err}
	}
	return made, err
}

// TrimSpares deletes the freed segments that are kept beyond Options.Spares, for a disk that is short of space. Any
// goroutine may call it. An error does not affect the log.
func (d *directory) TrimSpares() error {
	for {
		if dropped, err := d.dropSpare(d.opts.Spares); !dropped {
			return err
		}
	}
}

// DropSurplus deletes a few of the spares that are left over after a long log was freed, and reports whether there may be
// more. Any goroutine may call it. An error does not affect the log.
func (d *directory) DropSurplus() (more bool, err error) {
	for range deletionsMax {
		if dropped, err := d.dropSpare(sparesKept * d.opts.Spares); !dropped {
			return false, err
		}
	}
	return true, nil
}

// ReleaseSpare deletes one spare, so that other files can be written on a full file system. It keeps the reserve. Any
// goroutine may call it. An error does not affect the log.
func (d *directory) ReleaseSpare() error {
	_, err := d.dropSpare(1)
	return err
}

// dropSpare deletes a spare if there are more than keep, and reports whether it did.
func (d *directory) dropSpare(keep int) (bool, error) {
	if n, _ := d.pool.count(); n <= keep || d.usable() != nil {
		return false, nil //nolint:nilerr // a failed or closed log changes no files, and its appends report the error
	}
	sp, ok := d.pool.take(false)
	if !ok {
		return false, nil
	}
	err := d.fs.Remove(d.path(sp.name)) // otherwise the next Open finds it
	return err == nil, err
}

// obtainSpare returns a file of at least size bytes that can become a segment. It may delete spares to make space for
// an oversized file.
func (d *directory) obtainSpare(size int64, reserve bool) (spareFile, error) {
	if size == d.opts.SegmentSize {
		if sp, ok := d.pool.take(reserve); ok {
			return sp, nil
		}
		return d.pool.create(size, false)
	}
	for {
		sp, err := d.pool.create(size, false)
		if !vfs.IsNoSpace(err) {
			return sp, err
		}
		old, ok := d.pool.take(false)
		if !ok {
			return sp, err
		}
		if err := d.fs.Remove(d.path(old.name)); err != nil {
			return sp, err
		}
	}
}

// returnSpare takes back a file that did not become a segment.
func (d *directory) returnSpare(sp spareFile) {
	if sp.size == d.opts.SegmentSize {
		d.pool.put(sp)
		return
	}
	_ = d.fs.Remove(d.path(sp.name)) // otherwise the next Open removes it
}

// keepReserve ensures that a spare exists. Without one, a full log could not even record the truncation that frees
// space.
func (d *directory) keepReserve() error {
	if n, _ := d.pool.count(); n > 0 {
		return nil
	}
	sp, err := d.pool.create(d.opts.SegmentSize, false)
	if err != nil {
		return d.refuse("create a spare", err)
	}
	d.pool.put(sp)
	return nil
}

// reserveSpare creates a spare if there is none. A full disk is not an error.
func (d *directory) reserveSpare() error {
	if n, _ := d.pool.count(); n > 0 {
		return nil
	}
	_, err := d.PrepareSpare()
	var full *NoSpaceError
	if errors.As(err, &full) {
		return nil
	}
	return err
}

// recycle renames a segment to a spare, or removes it if there are enough spares including the pending ones, and closes
// it. With postpone, a surplus segment is left to DropSurplus.
func (d *directory) recycle(s *segment, pending int, postpone bool) (sp spareFile, err error) {
	n, _ := d.pool.count()
	surplus := n+pending >= sparesKept*d.opts.Spares
	if s.size != d.opts.SegmentSize || surplus && !postpone {
		err = d.fs.Remove(d.path(s.name()))
	} else {
		sp = spareFile{name: d.pool.nextName(), size: s.size}
		err = d.fs.Rename(d.path(s.name()), d.path(sp.name))
	}
	if err != nil {
		return spareFile{}, err
	}
	return sp, s.file.Close()
}

// listing describes the files in the directory.
type listing struct {
	segments []uint64 // ascending
	spares   []string
}

func (d *directory) list() (listing, error) {
	var found listing
	names, err := d.fs.List(d.dir)
	if err != nil {
		return found, err
	}
	for _, name := range names {
		if number, ok := parseNumberedName(name, segmentSuffix); ok {
			found.segments = append(found.segments, number)
		}
		if number, ok := parseNumberedName(name, spareSuffix); ok {
			found.spares = append(found.spares, name)
			d.pool.markUsed(number)
		}
		if name == distrustedName {
			return found, d.readDistrust()
		}
	}
	slices.Sort(found.segments)
	return found, nil
}

// readDistrust returns the *FailedError that an earlier run recorded.
func (d *directory) readDistrust() error {
	cause, err := readMarker(d.fs, d.path(distrustedName))
	if err != nil {
		return err
	}
	return &FailedError{Op: "an earlier run", Err: cause}
}

// restorer recovers a damaged segment header from its copy.
type restorer func(number uint64, f vfs.File) (codec.Segment, bool)

// loadHeader opens segment number and checks its header. The caller closes the file, which is nil after an error.
func (d *directory) loadHeader(number uint64, restore restorer) (codec.Segment, vfs.File, error) {
	f, err := d.fs.Open(d.path(segmentName(number)), vfs.ReadWrite)
	if err != nil {
		return codec.Segment{}, nil, err
	}
	h, err := d.checkHeader(number, f, restore)
	if err != nil {
		return h, nil, errors.Join(err, f.Close())
	}
	return h, f, nil
}

func (d *directory) checkHeader(number uint64, f vfs.File, restore restorer) (codec.Segment, error) {
	name := segmentName(number)
	var b [codec.HeaderBytes]byte
	if _, err := f.ReadAt(b[:], 0); err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, syscall.EIO) {
		return codec.Segment{}, err
	}
	h, ok := codec.ParseSegment(b[:])
	if !ok && restore != nil {
		h, ok = restore(number, f)
	}
	if !ok {
		return h, headerDamaged(number)
	}
	if err := h.Check(name, number, d.opts.Identity, MaxBatchBytes+2*codec.HeaderBlock); err != nil {
		return h, err
	}
	size, err := f.Size()
	if err != nil {
		return h, err
	}
	if uint64(size) < h.Size {
		return h, &CorruptError{Segment: name, Reason: fmt.Sprintf("the file has %d bytes instead of %d", size, h.Size)}
	}
	return h, nil
}

// checkObsolete rejects a segment below the floor that belongs to another log. Its content does not matter.
func (d *directory) checkObsolete(number uint64) error {
	_, f, err := d.loadHeader(number, nil)
	var corrupt *CorruptError
	switch {
	case errors.As(err, &corrupt), errors.Is(err, iofs.ErrNotExist):
		return nil
	case err != nil:
		return err
	}
	return f.Close()
}
