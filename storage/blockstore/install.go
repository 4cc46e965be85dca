package blockstore

import (
	"cmp"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/internal/base/iolock"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/image"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// ErrMismatch means that a copyset does not have the blocks that an image has omitted. The next one will omit none.
var ErrMismatch = image.ErrMismatch

// HaveMax is the maximum length of the result of Installer.Have, in bytes.
const HaveMax = image.HaveMax

// errDone means that Finish, Suspend or Abort was called.
var errDone = &ImageError{What: "the installer was already finished or aborted"}

// Installer replaces a copyset's content with an image that arrives as a stream. It is not safe for concurrent use. The
// stream is staged beside the old content, and nothing refers to it before Finish.
type Installer struct {
	s       *Store
	id      layout.CopysetID
	staging *image.Staging
	stream  *image.Receiver
	// merged is the new content, or nil. If it has blocks of the old one, it is valid while that has the same edits.
	merged *image.Merged
	edits  uint64
	// done is set, under ending, by Finish, Suspend or Abort.
	done   atomic.Bool
	ending iolock.Mutex
	// spoiled means that the staging must not be resumed.
	spoiled bool
	// kept means that the image may still take effect after a crash, so its blocks must not be reused until the store
	// is reopened.
	kept bool
}

// NewInstaller starts replacing the content of a copyset, which need not exist.
func (s *Store) NewInstaller(id layout.CopysetID) (*Installer, error) {
	return s.newInstaller(id, func(layout.CopysetID) *image.Staging { return nil })
}

// ResumeInstaller is like NewInstaller, but continues with what a suspended one has received.
func (s *Store) ResumeInstaller(id layout.CopysetID) (*Installer, error) {
	return s.newInstaller(id, s.takeSuspended)
}

func (s *Store) newInstaller(id layout.CopysetID, resume func(layout.CopysetID) *image.Staging) (*Installer, error) {
	if err := s.ready(); err != nil {
		return nil, err
	}
	if id == 0 {
		return nil, fmt.Errorf("%w: copyset 0", ErrRange)
	}
	staging := resume(id)
	if staging != nil && !s.resumable(staging) {
		s.discard(staging)
		staging = nil
	}
	if staging == nil {
		staging = s.target.NewStaging(id, s.newIncarnation(), s.durableRecord(id).Incarnation)
	}
	return &Installer{s: s, id: id, staging: staging, stream: staging.Receive()}, nil
}

// Have describes what the store already has of the copyset, for Image.Omit. It must be called before the stream is
// written. It names the last checkpoint, because a restart returns to that.
func (in *Installer) Have() []byte {
	have := in.staging.Have
	if c, err := in.s.Copyset(in.id); err == nil {
		r, _, _ := c.content.State()
		if r.Incarnation == in.staging.Base && r.Incarnation != c.unusable.Load() {
			have = have.With(r.Index, r.Term)
		}
	}
	return have.AppendTo(nil)
}

// Announced returns the bytes of the blocks in a stream after Image.Omit. It returns false for other streams, and before
// the first frame is written. No block comes in the same ImagePart as that frame.
func (in *Installer) Announced() (bytes int64, ok bool) { return in.stream.Announced() }

// Borrows reports whether the image may keep blocks of the old content.
func (in *Installer) Borrows() bool { return in.staging.Borrows }

// Verified reports whether each block of the image has arrived with the right checksum since the store was opened.
func (in *Installer) Verified() bool {
	return !in.staging.Borrows && !in.staging.Loaded && len(in.stream.Damaged) == 0
}

// Write consumes the next bytes of the stream, which may be split anywhere. It verifies every frame and block, and
// writes the blocks to free space on the disk. After an error (*ImageError, *VersionError, ErrMismatch, ErrNoSpace,
// *IOError, *PoisonedError) only Suspend or Abort may be called.
func (in *Installer) Write(p []byte) (int, error) {
	if in.done.Load() {
		return 0, errDone
	}
	n, err := in.stream.Write(p)
	return n, in.failed(err)
}

// WritePart is like Write for the Frames and Data of the next ImagePart. It borrows both.
func (in *Installer) WritePart(frames, data []byte) error {
	if in.done.Load() {
		return errDone
	}
	return in.failed(in.stream.WritePart(frames, data))
}

// failed returns err. Unless that is nil or the stream's fault, it would recur with the same staging.
func (in *Installer) failed(err error) error {
	if err != nil && !errors.As(err, new(*ImageError)) {
		in.spoiled = true
	}
	return err
}

// complete returns nil if the stream has ended and is valid, and the store can be modified. Otherwise it returns
// *ImageError, the error from Write, or that of the store.
func (in *Installer) complete() error {
	if in.done.Load() {
		return errDone
	}
	return cmp.Or(in.stream.Complete(), in.s.ready())
}

// Damaged returns the blocks that were sent as damaged (Image.OnDamagedBlock), or the first 1,000 of them. It does not say to
// which versions they belong.
func (in *Installer) Damaged() []*ChecksumError { return in.stream.Damaged }

// Sync makes the blocks of a complete image durable, and merges it with the old content. That leaves little work for
// Finish, which blocks the copyset's owner and its requests. It returns *ImageError if the stream is incomplete, and may
// return ErrMismatch. A disk failure poisons the store.
func (in *Installer) Sync() error {
	if err := in.complete(); err != nil {
		return err
	}
	if err := in.failed(in.merge()); err != nil {
		return err
	}
	return incoming{in.s}.Sync()
}

// merge sets in.merged, unless that is still valid.
func (in *Installer) merge() error {
	old, _ := in.s.Copyset(in.id) // nil if it does not exist
	independent := !in.Borrows()
	if in.merged != nil && (independent || old != nil && old.content.Edits() == in.edits && in.sameBase()) {
		return nil
	}
	in.forgetMerged()

	var leaves *image.Reader
	if in.Borrows() {
		if old == nil || !in.sameBase() {
			return fmt.Errorf("%w: its content was replaced or removed", ErrMismatch)
		}
		var err error
		if leaves, in.edits, err = old.content.Leaves(); err != nil {
			return err
		}
		defer leaves.Close()
	}

	incarnation := in.s.newIncarnation()
	merged, err := in.stream.Merge(incarnation, in.s.cache.NewMap(), leaves)
	if err == nil {
		in.merged = merged
		return nil
	}
	if in.s.ready() == nil {
		in.s.forgetLeaves(incarnation)
	}
	if leaves != nil && errors.Is(err, ErrMismatch) {
		index, _ := in.stream.Applied()
		if applied, _ := leaves.Applied(); applied < index { // otherwise it has only overtaken the image
			old.unusable.Store(in.staging.Base)
		}
	}
	return err
}

// sameBase reports whether the copyset still has the content for which the staging was begun.
func (in *Installer) sameBase() bool { return in.s.durableRecord(in.id).Incarnation == in.staging.Base }

// forgetMerged deletes the leaves of in.merged.
func (in *Installer) forgetMerged() {
	if in.merged != nil && in.s.ready() == nil {
		in.s.forgetLeaves(in.merged.Record.Incarnation)
	}
	in.merged = nil
}

// Finish atomically and durably replaces the copyset's content, applied index and state with those of the image, and
// frees the blocks that it no longer has. Older Frozens become obsolete. It creates the copyset if necessary. The
// copyset's owner must call it, if there is one.
//
// Finish returns *ImageError if the stream is incomplete. After an error the old content remains and only Suspend or
// Abort may be called. A disk failure poisons the store, unless the index is out of space (ErrNoSpace).
func (in *Installer) Finish() (*Copyset, error) {
	s := in.s
	in.ending.Lock()
	defer in.ending.Unlock()
	if err := in.complete(); err != nil {
		return nil, err
	}
	if err := in.failed(in.merge()); err != nil { // before the lock, which delays the checkpoints of all copysets
		return nil, err
	}

	s.commitMu.Lock()
	defer s.commitMu.Unlock()
	if err := in.complete(); err != nil {
		return nil, err
	}
	if err := in.failed(in.merge()); err != nil {
		return nil, err
	}
	old, _ := s.Copyset(in.id) // nil if it does not exist
	was, err := in.leftover(old)
	if err == nil {
		err = in.commit()
	}
	if err != nil {
		if was.All != nil {
			was.All.Close()
		}
		return nil, in.failed(err)
	}

	in.done.Store(true)
	in.stream.Close()
	c := old
	if old != nil {
		gone := old.content.Incarnation()
		old.content.Replace(in.merged.Record, &in.merged.Map, was)
		s.forgetLeaves(gone)
	} else {
		c = s.add(in.id, in.merged.Record, in.merged.Map)
	}
	in.uncount()
	s.DropSuspended(in.id)
	s.reclaim()
	return c, nil
}

// leftover returns what the image does not keep of the old content, which may be nil. The blocks that it keeps may not
// have had a checkpoint, so it writes them and adds them to the summary.
func (in *Installer) leftover(old *Copyset) (content.Leftover, error) {
	if old == nil {
		return content.Leftover{}, nil
	}
	if !in.Borrows() {
		all, err := old.content.Trash(nil)
		return content.Leftover{All: all}, err
	}

	added, deferred := old.content.Undurable()
	if err := in.s.writeDeferred(deferred); err != nil {
		return content.Leftover{}, err
	}
	in.s.journal.Use(added)
	return content.Leftover{Blocks: in.merged.Unused}, nil
}

// commit durably switches the copyset to the new incarnation. The old leaves stay in the index for readers until the
// copyset is also replaced in memory.
func (in *Installer) commit() error {
	s := in.s
	if err := cmp.Or(incoming{s}.Sync(), s.index.CheckSpace()); err != nil {
		return err
	}
	if err := in.summarize(); err != nil {
		return err
	}
	err := s.setRecord(in.id, in.merged.Record)
	in.kept = err != nil
	return err
}

// Suspend ends the installer, and keeps what it has received for ResumeInstaller. From format 5 on, that also outlasts a
// restart. It is dropped once the copyset has caught up in another way. In all other respects Suspend is like Abort.
func (in *Installer) Suspend() { in.end(true) }

// Abort frees the installer's blocks, and may block on the disk. It waits for a Finish in progress. After a successful
// Finish it returns immediately.
func (in *Installer) Abort() { in.end(false) }

func (in *Installer) end(suspend bool) {
	if in.done.Load() {
		return
	}
	in.ending.Lock()
	defer in.ending.Unlock()
	in.s.commitMu.Lock()
	defer in.s.commitMu.Unlock()
	if in.done.Swap(true) {
		return
	}
	if in.s.ready() != nil {
		return // nothing more is allocated, and Open will find the blocks
	}

	suspend = suspend && !in.spoiled && in.stream.Save() == nil
	in.stream.Close()
	if in.kept {
		in.uncount()
		return
	}
	in.forgetMerged()
	if suspend {
		in.s.suspend(in.staging)
	} else {
		in.s.discard(in.staging)
	}
}

// uncount stops counting the blocks of the merged image as incoming.
func (in *Installer) uncount() { in.s.incoming.Add(-int64(extent.CountBlocks(in.merged.Added))) }
