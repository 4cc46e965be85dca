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

// Difference is a block in which a version of an image differs from the next newer one.
type Difference = image.Difference

// FrameMax is the most that one frame of an image stream can be long, in bytes.
const FrameMax = image.FrameMax

// Image is a consistent copy of a copyset's content at its applied index.
type Image struct {
	*image.Reader
	s *Store
	// hold keeps the blocks that the copyset's next checkpoint and later ones free.
	hold *content.Hold
}

// Image returns a consistent image of the content, with the applied index and state. No block is copied; blocks of the
// image are not reused until Close, so an image is not to be kept longer than the transfer that it serves. The image owns
// state from now on. For the owner; the image is used by one goroutine at a time, whichever.
func (c *Copyset) Image(state []byte) (*Image, error) {
	im := &Image{s: c.s}
	src, hold, err := c.content.Image(state, im.Close)
	if err != nil {
		return nil, err
	}
	im.hold = hold
	if im.Reader, err = image.New(src); err != nil {
		im.letGo()
		return nil, err
	}
	return im, nil
}

// Close lets the image's blocks go. It may be called more than once.
func (im *Image) Close() {
	im.Reader.Close()
	im.letGo()
}

// letGo gives the blocks back that waited for the image.
func (im *Image) letGo() {
	if im.s.freed.Release(im.hold) {
		im.s.reclaim()
	}
}

// Installer replaces a copyset's content by that of an image that comes in as a stream. It is used by one goroutine at a
// time. The leaves go into the index as those of a new incarnation, which nothing refers to before Finish.
type Installer struct {
	s      *Store
	id     layout.CopysetID
	stream *image.Receiver
	// done: Finish or Abort was called; it changes under commitMu.
	done atomic.Bool
	// kept: a crash may put the image in place yet, so its blocks stay as they are until the store is opened again.
	kept bool
}

// NewInstaller begins to replace the content of a copyset, which need not exist.
func (s *Store) NewInstaller(id layout.CopysetID) (*Installer, error) {
	if err := s.ready(); err != nil {
		return nil, err
	}
	if id == 0 {
		return nil, fmt.Errorf("%w: copyset 0", ErrRange)
	}
	return &Installer{s: s, id: id, stream: image.Receive(id, s.newIncarnation(), s.file, s.index, incoming{s}, s.cache.NewMap())}, nil
}

// incoming is the space for the blocks of images that are not installed yet.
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
var errDone = &ImageError{What: "the installer is done"}

// Write takes the next bytes of the stream, cut anywhere. It verifies every frame and every block and writes the
// blocks to free space of the disk. After an error (*ImageError, *VersionError, ErrNoSpace, *IOError, *PoisonedError)
// only Abort is left.
func (in *Installer) Write(p []byte) (int, error) {
	if in.done.Load() {
		return 0, errDone
	}
	return in.stream.Write(p)
}

// whole returns nil when the stream has come to its end and all of it is good. Otherwise it returns *ImageError, or the
// error of Write.
func (in *Installer) whole() error {
	if in.done.Load() {
		return errDone
	}
	return in.stream.Whole()
}

// Sync makes the blocks of a whole image durable. So Finish, which keeps the copyset's owner and its requests waiting,
// has little left to do. *ImageError when the stream did not end. A failure of the disk poisons the store.
func (in *Installer) Sync() error {
	if err := in.whole(); err != nil {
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

// Finish replaces the copyset's content, applied index and state by those of the image, durably and at once, and frees
// the old content. It makes the copyset when that does not exist. *ImageError when the stream did not end. Older
// Frozens are obsolete. The copyset's owner calls Finish, or any caller if there is no owner. On an error the old
// content stays and Abort is left. A failure of the disk poisons the store, unless the index has no room (ErrNoSpace).
func (in *Installer) Finish() (*Copyset, error) {
	s := in.s
	s.commitMu.Lock()
	defer s.commitMu.Unlock()
	if err := in.whole(); err != nil {
		return nil, err
	}
	if err := s.ready(); err != nil {
		return nil, err
	}
	old, _ := s.Copyset(in.id) // nil when it does not exist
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

// commit makes the new incarnation that of the copyset, durably. The old leaves stay in the index for readers, until
// the copyset is replaced in memory too.
func (in *Installer) commit() error {
	s := in.s
	if err := in.Sync(); err != nil {
		return err
	}
	if err := s.index.Room(); err != nil {
		return err
	}
	err := s.setRecord(in.id, in.stream.Record)
	in.kept = err != nil
	return err
}

// Abort gives the installer's blocks back, and waits for the disk. After Finish it does nothing, at once; it waits for one that is
// under way.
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
		return // nothing is allocated any more, and Open finds the blocks free
	}
	if in.kept {
		in.forget()
		return
	}
	if in.s.forgetLeaves(in.stream.Record.Incarnation) {
		in.s.file.TakeBack(in.stream.Taken)
		in.forget()
	}
}

// forget lets the blocks go that were taken.
func (in *Installer) forget() {
	in.s.incoming.Add(-int64(extent.CountBlocks(in.stream.Taken)))
	in.stream.Taken = nil
}
