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

// sparesKept is how many times Options.Spares freed segments are kept at most: a log that has been long will be long again,
// and to write over a file costs half of making one.
const sparesKept = 4

// directory has the files of a log: segments, and spares that wait to become segments. It knows nothing of their batches.
type directory struct {
	fs   vfs.FS
	dir  string
	opts Options
	lock io.Closer
	// names is the directory, open for its syncs: when they are due there may be no file descriptor left.
	names vfs.Dir
	pool  *sparePool
	// failed is set once, by the log writer.
	failed atomic.Pointer[FailedError]
	// done is set by Close.
	done atomic.Bool
}

func (d *directory) path(name string) string { return path.Join(d.dir, name) }

// usable returns the error that the log is in.
func (d *directory) usable() error {
	if f := d.failed.Load(); f != nil {
		return f
	}
	if d.done.Load() {
		return ErrClosed
	}
	return nil
}

// fail poisons the log, leaves a note for the next Open and returns the error.
func (d *directory) fail(op string, err error) error {
	f := &FailedError{Op: op, Err: err}
	d.failed.Store(f)
	d.distrust(f)
	return f
}

// distrust notes on the disk that the log must not be opened again. A disk that fails may refuse this too, so a caller that keeps state
// elsewhere should note it there.
func (d *directory) distrust(cause error) {
	made, err := writeMarker(d.fs, d.path(distrustedName), cause)
	if !made { // the name alone says it, and needs neither a descriptor nor space
		if sp, ok := d.pool.take(true); ok {
			err = d.fs.Rename(d.path(sp.name), d.path(distrustedName))
		}
	}
	if err == nil {
		_ = d.names.Sync() // best effort, see above
	}
}

// passes tells whether an operation on a name failed for a reason that may pass, and that says nothing about the disk.
func passes(err error) bool { return vfs.IsNoSpace(err) || vfs.IsShortage(err) }

// refuse returns the error of a step that changed nothing in the log: *NoSpaceError if the same may succeed later, else the log fails.
func (d *directory) refuse(op string, err error) error {
	if passes(err) {
		return &NoSpaceError{Err: err}
	}
	return d.fail(op, err)
}

// PrepareSpare makes one zero-filled spare segment if there are fewer than Options.Spares and reports whether it did. Any goroutine may
// call it; it keeps the cost of a new file out of Append. Errors: *NoSpaceError, *FailedError of a log that failed earlier, ErrClosed, or
// an error of the file system, which does not harm the log.
func (d *directory) PrepareSpare() (bool, error) {
	if err := d.usable(); err != nil {
		return false, err
	}
	made, err := d.pool.prepare(d.opts.SegmentSize, d.opts.Spares)
	if passes(err) {
		return false, &NoSpaceError{Err: err}
	}
	return made, err
}

// obtainSpare returns a file of at least size bytes that can become a segment. A large one may take the room of spares.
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

// giveBack takes back a file that did not become a segment.
func (d *directory) giveBack(sp spareFile) {
	if sp.size == d.opts.SegmentSize {
		d.pool.put(sp)
		return
	}
	_ = d.fs.Remove(d.path(sp.name)) // else the next Open does
}

// keepReserve makes sure that there is a spare. Without one a log that is full could not even take the truncation that makes room.
func (d *directory) keepReserve() error {
	if n, _ := d.pool.count(); n > 0 {
		return nil
	}
	sp, err := d.pool.create(d.opts.SegmentSize, false)
	if err != nil {
		return d.refuse("make a spare", err)
	}
	d.pool.put(sp)
	return nil
}

// reserveSpare makes a spare if there is none. A full disk is no error.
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

// bury removes a segment or, if spares are wanted beyond the pending ones, renames it to one, and closes it.
func (d *directory) bury(s *segment, pending int) (sp spareFile, err error) {
	if n, _ := d.pool.count(); s.size != d.opts.SegmentSize || n+pending >= sparesKept*d.opts.Spares {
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

// listing has the files in the directory.
type listing struct {
	segments []uint64 // ascending
	spares   []string
}

func (d *directory) look() (listing, error) {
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

// readDistrust returns the *FailedError that an earlier run noted.
func (d *directory) readDistrust() error {
	cause, err := readMarker(d.fs, d.path(distrustedName))
	if err != nil {
		return err
	}
	return &FailedError{Op: "an earlier run", Err: cause}
}

// restorer finds the header of a segment whose own is damaged.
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
		return h, &CorruptError{Segment: name, Reason: "the header is damaged"}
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

// checkObsolete refuses a segment below the floor that is not this log's; its content does not matter.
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
