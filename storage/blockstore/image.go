package blockstore

import (
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/image"
)

// BlockRun is a run of consecutive blocks of a chunk in an image. Its slices are valid until the next call.
type BlockRun = image.Run

// Difference is a block in which a version in an image differs from the next newer one.
type Difference = image.Difference

// DamagedBlock is a block that an image cannot read.
type DamagedBlock = image.Damaged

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
	// remaining is the result of Omit, or nil.
	remaining atomic.Pointer[int64]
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

// Omit turns the image's stream into a difference, without the blocks that the receiver has. have is the result of its
// Installer.Have. Omit reads the extent maps, and must be called before the stream is read.
func (im *Image) Omit(have []byte) error {
	bytes, err := im.Reader.Omit(have)
	if err == nil {
		im.remaining.Store(&bytes)
	}
	return err
}

// Remaining returns the bytes of the blocks that Omit has left in the stream, or false before that. Any goroutine may
// call it.
func (im *Image) Remaining() (bytes int64, ok bool) {
	if p := im.remaining.Load(); p != nil {
		return *p, true
	}
	return 0, false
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
