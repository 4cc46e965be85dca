package disk

import (
	"errors"
	"sync"
	"syscall"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// copiesMax is the number of buffers that one request fills with unaligned data before it waits for the disk.
const copiesMax = 4

// Write writes whole blocks, starting at block at. p is borrowed.
func (b *raw) Write(at extent.Addr, p []byte) error {
	w := b.newWrites()
	w.add(at, p)
	return w.finish()
}

// WriteRuns writes data to the blocks of runs, in their order, with all runs in flight together. Zeroes fill the last
// block. data is borrowed.
func (b *raw) WriteRuns(runs []extent.Run, data []byte) error {
	w := b.newWrites()
	w.addRuns(runs, data)
	return w.finish()
}

// WriteSeveral is like WriteRuns for each runs[i] and data[i], all in flight together.
func (b *raw) WriteSeveral(runs [][]extent.Run, data [][]byte) error {
	w := b.newWrites()
	for i := range runs {
		w.addRuns(runs[i], data[i])
	}
	return w.finish()
}

// WriteSpan is like WriteRuns for the blocks of a span. A partial block takes a write of its own.
func (b *raw) WriteSpan(sp extent.Span, runs []extent.Run, data []byte, e *extent.Edges) error {
	w := b.newWrites()
	i := uint32(0)
	for _, r := range runs {
		at, n := r.Start, r.N
		if i == 0 && e.Head != nil {
			w.add(at, e.Head[:])
			i = 1
			at++
			n--
		}
		if i+n == sp.N && n > 0 && e.Tail != nil {
			n--
			w.add(at+extent.Addr(n), e.Tail[:])
		}
		if n > 0 {
			from := sp.At(i)
			w.add(at, data[from:from+int(n)*layout.BlockSize])
			i += n
		}
	}
	return w.finish()
}

// writes collects the pieces of one request, to submit them together.
type writes struct {
	file   *raw
	ranges []vfs.Range
	// copies are the buffers that hold unaligned data, and room is the unused end of the last one.
	copies []*[]byte
	room   []byte
	// err is the first error. Nothing is written after it.
	err error
}

var writesPool = sync.Pool{New: func() any { return new(writes) }}

// newWrites starts a request, which finish must end.
func (b *raw) newWrites() *writes {
	w := writesPool.Get().(*writes)
	w.file = b
	return w
}

func (w *writes) addRuns(runs []extent.Run, data []byte) {
	for _, r := range runs {
		n := min(int(r.N)*layout.BlockSize, len(data))
		whole := n / layout.BlockSize
		if whole > 0 {
			w.add(r.Start, data[:whole*layout.BlockSize])
		}
		if n%layout.BlockSize != 0 {
			last := make([]byte, layout.BlockSize)
			copy(last, data[whole*layout.BlockSize:])
			w.add(r.Start+extent.Addr(whole), last)
		}
		data = data[n:]
	}
}

// add adds whole blocks, starting at block at. p is borrowed until finish returns.
func (w *writes) add(at extent.Addr, p []byte) {
	off := int64(at) * layout.BlockSize
	if w.file.direct.Load() == nil || vfs.IsAligned(p, 0) {
		w.ranges = append(w.ranges, vfs.Range{Data: p, Offset: off})
		return
	}
	for len(p) > 0 {
		if len(w.room) < min(len(p), flushMax) {
			w.addBuffer()
		}
		n := copy(w.room, p)
		w.ranges = append(w.ranges, vfs.Range{Data: w.room[:n], Offset: off})
		w.room = w.room[n:]
		p = p[n:]
		off += int64(n)
	}
}

// addBuffer makes an empty buffer the room.
func (w *writes) addBuffer() {
	if len(w.copies) == copiesMax {
		w.submit()
	}
	buf := buffer()
	w.copies = append(w.copies, buf)
	w.room = *buf
}

// submit writes the collected pieces, waits for them, and releases their buffers.
func (w *writes) submit() {
	if w.err == nil {
		w.err = w.file.writeRanges(w.ranges)
	}
	for _, buf := range w.copies {
		buffers.Put(buf)
	}
	clear(w.ranges)
	clear(w.copies)
	w.ranges = w.ranges[:0]
	w.copies = w.copies[:0]
	w.room = nil
}

// finish writes the remaining pieces and ends the request.
func (w *writes) finish() error {
	w.submit()
	err := w.err
	w.file = nil
	w.err = nil
	writesPool.Put(w)
	return err
}

// writeRanges writes ranges, which must be aligned if direct I/O is in use.
func (b *raw) writeRanges(ranges []vfs.Range) error {
	if d := b.direct.Load(); d != nil {
		err := vfs.WriteBatch(d[forBackground], ranges)
		if err == nil {
			return nil
		}
		if !errors.Is(err, syscall.EINVAL) {
			return WrapIO("write", err)
		}
		b.direct.Store(nil) // the file system accepted O_DIRECT in open but rejects the write
	}
	if err := vfs.WriteBatch(b.f, ranges); err != nil {
		return WrapIO("write", err)
	}
	return nil
}
