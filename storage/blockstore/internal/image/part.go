package image

import (
	"errors"
	"io"
	"sync"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

const (
	// partData is the most block data in a part, in bytes.
	partData = disk.ScanMax * layout.BlockSize
	// partFrames is the length of Frames at which a part is full, in bytes.
	partFrames = 64 << 10
	// PartMax is the maximum length of a part's Frames and Data together, in bytes.
	PartMax = partFrames + FrameMax + partData
)

// Part is a piece of an image stream whose block data is kept apart from the rest, so that it is read and written with
// direct I/O, 1 MiB at a time and without a copy. The zero value is ready to use.
type Part struct {
	// Frames holds whole frames without their block data. Data holds that data, in the same order.
	Frames, Data []byte
	buf          *[]byte
}

var partBuffers = sync.Pool{New: func() any { return new(vfs.Aligned(partData)) }}

// Free releases the part's memory. Data must not be used afterwards.
func (p *Part) Free() {
	if p.buf != nil {
		partBuffers.Put(p.buf)
	}
	*p = Part{}
}

// NextPart replaces p with the next part of the image's stream, or returns io.EOF after the last. A short part has
// about a quarter of the data. Errors are as for Next. Only one of NextPart, Next and NextRun may be used on an image.
func (r *Reader) NextPart(p *Part, short bool) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if p.buf == nil {
		p.buf = partBuffers.Get().(*[]byte)
	}
	p.Frames = p.Frames[:0]
	p.Data = nil
	enough := disk.ScanMax - extent.LeafBlocks + 1 // another run might not fit
	if short {
		enough = extent.LeafBlocks
	}
	for len(p.Frames) < partFrames && len(r.unread) < enough {
		f, err := r.nextFrameLocked(r.frame)
		if errors.Is(err, io.EOF) && len(p.Frames) > 0 {
			break
		}
		if err != nil {
			return err
		}
		r.frame = f
		p.Frames = append(p.Frames, f...)
		if f[4] == KindHeader && r.have != nil {
			break // the receiver reserves space before it gets any data
		}
	}
	data, err := r.readLocked(*p.buf)
	if err != nil {
		r.stage = stageDone
		return err
	}
	p.Data = data
	return nil
}

// WritePart is like Write for the Frames and Data of the next Part. It borrows both.
func (in *Receiver) WritePart(frames, data []byte) error {
	if in.err == nil {
		in.err = in.part(frames, data)
	}
	return in.err
}

// part stores the data first, in one piece. Nothing refers to a block until its frame has been verified.
func (in *Receiver) part(frames, data []byte) error {
	if len(data)%layout.BlockSize != 0 || len(data) > partData || in.splitter.partial() {
		return &Error{What: "a part has the wrong length"}
	}
	if len(data) > 0 {
		if err := in.store(data); err != nil {
			return err
		}
	}
	for len(frames) > 0 {
		head, blocks, err := frameSizes(frames)
		if err != nil {
			return err
		}
		if head > len(frames) || blocks > len(data) {
			return &Error{What: "a part ends within a frame"}
		}
		if err := in.handle(frames[:head], data[:blocks]); err != nil {
			return err
		}
		frames = frames[head:]
		data = data[blocks:]
	}
	if len(data) > 0 {
		return &Error{What: "a part has data that belongs to no frame"}
	}
	return nil
}
