package blockstore

import (
	"fmt"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/image"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// BlockRun is a run of consecutive blocks of a chunk in an image. Its slices are valid until the next call.
type BlockRun = image.Run

// Difference is a block in which a version in an image differs from the next newer one.
type Difference = image.Difference

// FrameMax is the maximum length of one frame of an image stream, in bytes.
const FrameMax = image.FrameMax

// ImagePart is a piece of an image stream, with its block data in one aligned buffer.
type ImagePart = image.Part

// PartMax is the maximum length of an ImagePart's Frames and Data together, in bytes.
const PartMax = image.PartMax

// Image is a consistent view of a copyset's content at its applied index: the data of a raft snapshot.
type Image struct {
	*image.Reader
	s *Store
	// hold prevents the reuse of blocks that the copyset's next and later checkpoints free.
	hold *content.Hold
}

// Image returns a consistent image of the content, with the applied index and state. No block is copied. The image's
// blocks are not reused until Close, so it should be closed as soon as its transfer ends. The image takes ownership of
// state. Owner only; the returned image may be used by any one goroutine at a time.
func (c *Copyset) Image(state []byte) (*Image, error) {
	im := &Image{s: c.s}
	src, hold, err := c.content.Image(state, im.Close)
	if err != nil {
		return nil, err
	}
	im.hold = hold
	if im.Reader, err = image.New(src); err != nil {
		im.release()
		return nil, err
	}
	return im, nil
}

// Close releases the image's blocks. It may be called more than once.
func (im *Image) Close() {
	im.Reader.Close()
	im.release()
}

// release frees the blocks that were waiting for the image.
func (im *Image) release() {
	if im.s.freed.Release(im.hold) {
		im.s.reclaim()
	}
}

// Installer replaces a copyset's content with an image that arrives as a stream. It is not safe for concurrent use. The
// leaves are written to the index under a new incarnation, which nothing refers to before Finish.
type Installer struct {
	s      *Store
	id     layout.CopysetID
	stream *image.Receiver
	// done is set, under commitMu, by Finish or Abort.
	done atomic.Bool
	// kept means that the image may still take effect after a crash, so its blocks must not be reused until the store
	// is reopened.
	kept bool
}

// NewInstaller starts replacing the content of a copyset, which need not exist.
func (s *Store) NewInstaller(id layout.CopysetID) (*Installer, error) {
	if err := s.ready(); err != nil {
		return nil, err
	}
	if id == 0 {
		return nil, fmt.Errorf("%w: copyset 0", ErrRange)
	}
	return &Installer{s: s, id: id, stream: image.Receive(id, s.newIncarnation(), s.file, s.index, incoming{s}, s.cache.NewMap())}, nil
}

// incoming allocates and counts the blocks of images that are not installed yet.
type incoming struct{ s *Store }

// Ready implements image.Space.
func (i incoming) Ready() error { return i.s.ready() }

// Take implements image.Space.
func (i incoming) Take(n uint32, runs []extent.Run) ([]extent.Run, error) {
	runs, err := i.s.allocate(n, runs)
	if err == nil {
		i.s.incoming.Add(int64(n))
	}
	return runs, err
}

// errDone means that Finish or Abort was called.
var errDone = &ImageError{What: "the installer was already finished or aborted"}

// Write consumes the next bytes of the stream, which may be split anywhere. It verifies every frame and block, and
// writes the blocks to free space on the disk. After an error (*ImageError, *VersionError, ErrNoSpace, *IOError,
// *PoisonedError) only Abort may be called.
func (in *Installer) Write(p []byte) (int, error) {
	if in.done.Load() {
		return 0, errDone
	}
	return in.stream.Write(p)
}

// WritePart is like Write for the Frames and Data of the next ImagePart. It borrows both.
func (in *Installer) WritePart(frames, data []byte) error {
	if in.done.Load() {
		return errDone
	}
	return in.stream.WritePart(frames, data)
}

// complete returns nil if the stream has ended and is valid. Otherwise it returns *ImageError or the error from Write.
func (in *Installer) complete() error {
	if in.done.Load() {
		return errDone
	}
	return in.stream.Complete()
}

// Damaged returns the blocks that were sent as damaged (Image.OnDamage), or the first 1,000 of them. It does not say to
// which versions they belong.
func (in *Installer) Damaged() []*ChecksumError { return in.stream.Damaged }

// Sync makes the blocks of a complete image durable. That leaves little work for Finish, which blocks the copyset's
// owner and its requests. It returns *ImageError if the stream is incomplete. A disk failure poisons the store.
func (in *Installer) Sync() error {
	if err := in.complete(); err != nil {
		return err
	}
	if err := in.s.ready(); err != nil {
		return err
	}
	if err := in.s.file.Sync(); err != nil {
		return in.s.poison.Set(err)
	}
	return nil
}

// Finish atomically and durably replaces the copyset's content, applied index and state with those of the image, and
// frees the old content. Older Frozens become obsolete. It creates the copyset if necessary. The copyset's owner must
// call it, if there is one.
//
// Finish returns *ImageError if the stream is incomplete. After an error the old content remains and only Abort may be
// called. A disk failure poisons the store, unless the index is out of space (ErrNoSpace).
func (in *Installer) Finish() (*Copyset, error) {
	s := in.s
	s.commitMu.Lock()
	defer s.commitMu.Unlock()
	if err := in.complete(); err != nil {
		return nil, err
	}
	if err := s.ready(); err != nil {
		return nil, err
	}
	old, _ := s.Copyset(in.id) // nil if it does not exist
	var was *content.Trash
	if old != nil {
		var err error
		if was, err = old.content.Trash(nil); err != nil {
			return nil, err
		}
	}
	if err := in.commit(); err != nil {
		if was != nil {
			was.Close()
		}
		return nil, err
	}
	in.done.Store(true)
	c := old
	if old != nil {
		gone := old.content.Incarnation()
		old.content.Replace(in.stream.Record, &in.stream.Map, was)
		s.forgetLeaves(gone)
	} else {
		c = s.add(in.id, in.stream.Record, in.stream.Map)
	}
	in.forget()
	s.reclaim()
	return c, in.stream.Close()
}

// commit durably switches the copyset to the new incarnation. The old leaves stay in the index for readers until the
// copyset is also replaced in memory.
func (in *Installer) commit() error {
	s := in.s
	if err := in.Sync(); err != nil {
		return err
	}
	if err := s.index.CheckSpace(); err != nil {
		return err
	}
	if err := in.summarize(); err != nil {
		return err
	}
	err := s.setRecord(in.id, in.stream.Record)
	in.kept = err != nil
	return err
}

// Abort frees the installer's blocks, and may block on the disk. It waits for a Finish in progress. After a successful
// Finish it returns immediately.
func (in *Installer) Abort() {
	if in.done.Load() {
		return
	}
	in.s.commitMu.Lock()
	defer in.s.commitMu.Unlock()
	if in.done.Load() {
		return
	}
	in.done.Store(true)
	_ = in.stream.Close()
	if in.s.ready() != nil {
		return // nothing more is allocated, and Open will find the blocks free
	}
	if in.kept {
		in.forget()
		return
	}
	if in.s.forgetLeaves(in.stream.Record.Incarnation) {
		in.s.file.Unallocate(in.stream.Taken)
		in.forget()
	}
}

// forget stops counting the image's blocks as incoming.
func (in *Installer) forget() {
	in.s.incoming.Add(-int64(extent.CountBlocks(in.stream.Taken)))
	in.stream.Taken = nil
}
