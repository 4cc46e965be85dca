package raftlog

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog/internal/codec"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// writer appends batches to the log, starts a new segment when one is full, and frees the oldest ones. It knows nothing
// about groups. Except for kept and position, only the log writer uses it.
type writer struct {
	directory
	active  *segment     // the one being written, the last of kept.segments
	off     int64        // offset of the next batch in active
	out     pageWriter   // of active, at off
	seq     uint64       // of the last batch written
	durable uint64       // the last batch that a sync has covered
	nextSeq uint64       // lower bound of the next batch's seq
	floor   uint64       // the lowest segment that recovery needs
	sealed  bool         // the last batch written is a seal
	copies  codec.Copies // headers waiting to be copied
	wanted  int64        // the size of the last batch with entries if it did not fit, else 0
	buf     []byte       // the batch under construction, usually in the buffer of out
	// retired holds freed segments that have not been recycled yet, because they may still have readers.
	retired []*segment
	// syncs counts syncs. position mirrors durable for goroutines other than the log writer.
	syncs, position atomic.Uint64

	kept struct {
		sync.RWMutex
		segments []*segment // ascending, without gaps
	}
}

// segments returns the segments, oldest first.
func (w *writer) segments() []*segment {
	w.kept.RLock()
	defer w.kept.RUnlock()
	return slices.Clone(w.kept.segments)
}

// begin starts a batch in the buffer. size is its expected length, without copies of headers.
func (w *writer) begin(size int) {
	w.nextSeq = max(w.nextSeq, w.seq+1)
	var header [codec.BatchHeader]byte
	w.buf = append(w.out.space(size+w.copies.Bytes()+pageSize), header[:]...)
}

func (w *writer) record(typ codec.Type, id layout.CopysetID, index, term uint64) codec.Record {
	return codec.Record{Type: typ, Batch: uint32(w.nextSeq), Copyset: id, Index: index, Term: term}
}

// write completes the batch in the buffer and writes it. If sync is set, the same call makes all batches durable. A
// failed write is never retried.
func (w *writer) write(sync bool) error {
	w.copyHeaders()
	records, digest := codec.Digest(w.buf)
	h := codec.Batch{
		Length: uint32(len(w.buf)), Records: records, Seq: w.nextSeq, Prev: w.seq, Durable: w.durable,
		Floor: w.floor, Digest: digest, Offset: uint64(w.off),
	}
	h.Put(w.buf, w.active.seed)
	w.copies.AddBatch(w.active.number, int(w.off), w.buf)
	batch := w.buf
	w.buf = nil
	if err := w.out.write(batch, sync); err != nil {
		return w.fail("write "+w.active.name(), err)
	}
	w.off += int64(len(batch))
	w.seq = w.nextSeq
	w.sealed = false
	if sync {
		w.synced()
	}
	return nil
}

// copyHeaders appends copies of the headers in earlier pages to the batch in the buffer, as far as they fit in the
// segment. It leaves the space that waiting entries need.
func (w *writer) copyHeaders() {
	room := int(w.active.size-w.off-w.wanted-sealBytes) - len(w.buf)
	w.buf = w.copies.AppendTo(w.buf, w.active.number, int(w.off), room, w.nextSeq, w.active.seed)
}

// sync makes unsynced batches durable. A failed sync is never retried.
func (w *writer) sync() error {
	if w.durable == w.seq {
		return nil
	}
	if err := w.active.file.Sync(); err != nil {
		return w.fail("sync "+w.active.name(), err)
	}
	w.synced()
	return nil
}

// synced records that all batches are durable.
func (w *writer) synced() {
	w.durable = w.seq
	w.position.Store(w.seq)
	w.syncs.Add(1)
}

// ensureSpace ensures that a batch of size bytes fits in the active segment. Only a batch without entries may use the
// reserve.
func (w *writer) ensureSpace(size int64, reserve bool) error {
	if !reserve {
		w.wanted = size
		if err := w.keepReserve(); err != nil {
			return err
		}
	}
	if w.off+size+sealBytes > w.active.size {
		if err := w.sync(); err != nil {
			return err
		}
		if err := w.startSegment(size, reserve); err != nil {
			return err
		}
	}
	if !reserve {
		w.wanted = 0
	}
	return nil
}

// startSegment creates the next segment and makes it the active one. All earlier writes must be durable. *NoSpaceError
// leaves the log unchanged; other errors fail it.
func (w *writer) startSegment(need int64, reserve bool) error {
	size := max(w.opts.SegmentSize, (codec.HeaderBlock+need+sealBytes+codec.HeaderBlock-1)&^(codec.HeaderBlock-1))
	sp, err := w.obtainSpare(size, reserve)
	if err != nil {
		return w.refuse("create a segment", err)
	}
	f, err := w.fs.Open(w.path(sp.name), vfs.ReadWrite)
	if err != nil {
		w.returnSpare(sp)
		return w.refuse("open a spare", err)
	}
	s := &segment{number: 1, size: size, file: f}
	if w.active != nil {
		s.number = w.active.number + 1
	}
	s.seed = codec.Seed(w.opts.Identity, s.number)
	h := codec.Segment{
		Version: codec.Version, Identity: w.opts.Identity, Number: s.number, Prev: w.seq, Floor: w.floor, Size: uint64(s.size),
	}
	if err := w.initSegment(s, sp, &h); err != nil {
		_ = f.Close() // the first error wins
		return err
	}
	if err := w.out.open(w.fs, w.path(s.name()), f, codec.HeaderBlock, nil); err != nil {
		_ = f.Close() // the first error wins
		return w.fail("open a segment", err)
	}
	w.kept.Lock()
	w.kept.segments = append(w.kept.segments, s)
	w.kept.Unlock()
	w.active = s
	w.off = codec.HeaderBlock
	w.copies.AddSegment(&h)
	return nil
}

// initSegment writes a segment header to a spare and renames the spare to the segment's name.
func (w *writer) initSegment(s *segment, sp spareFile, h *codec.Segment) error {
	if _, err := s.file.WriteAt(h.AppendTo(nil), 0); err != nil {
		w.returnSpare(sp)
		return w.refuse("write a segment's header", err)
	}
	if err := s.file.Sync(); err != nil {
		return w.fail("sync a segment's header", err)
	}
	if err := w.fs.Rename(w.path(sp.name), w.path(s.name())); err != nil {
		w.returnSpare(sp)
		return w.refuse("rename a spare", err)
	}
	if err := w.names.Sync(); err != nil {
		return w.fail("sync the directory", err)
	}
	return nil
}

// free removes the segments below floor from the log. floor must be durable.
func (w *writer) free(floor uint64) (int, error) {
	w.kept.Lock()
	n := 0
	for n < len(w.kept.segments) && w.kept.segments[n].number < floor {
		n++
	}
	w.retired = append(w.retired, w.kept.segments[:n]...)
	w.kept.segments = append([]*segment(nil), w.kept.segments[n:]...)
	w.kept.Unlock()
	return n, w.recycleRetired()
}

// recycleRetired turns the retired segments that have no readers into spares. A segment that temporarily cannot be
// renamed waits for the next call.
func (w *writer) recycleRetired() error {
	if len(w.retired) == 0 {
		return nil
	}
	rest := w.retired[:0]
	freed := []spareFile(nil)
	deleted := 0
	for _, s := range w.retired {
		if s.readers.Load() > 0 {
			rest = append(rest, s)
			continue
		}
		sp, err := w.recycle(s, len(freed), deleted >= deletionsMax)
		if isTransient(err) {
			rest = append(rest, s)
			continue
		}
		if err != nil {
			return w.fail("free a segment", err)
		}
		if sp.name == "" {
			deleted++
			continue
		}
		freed = append(freed, sp)
	}
	clear(w.retired[len(rest):])
	w.retired = rest
	// The renames must be durable before the files are reused.
	if err := w.names.Sync(); err != nil {
		return w.fail("sync the directory", err)
	}
	for _, sp := range freed {
		w.pool.put(sp)
	}
	return nil
}

// sealBytes is the space that each segment reserves for the seal, the last batch of a closed log.
const sealBytes = codec.BatchHeader

// seal appends a batch that declares all earlier batches durable, so that damage to them is not mistaken for a torn
// tail. It goes in a page of its own, with copies of the preceding headers, so that one bad sector cannot destroy both.
// If that does not fit in the segment, seal starts another one or, on a full disk, writes the batch directly after the
// last one. Only a segment that was stored without that reserve may lack the space even for that.
func (w *writer) seal() error {
	if f := w.failed.Load(); f != nil {
		return f
	}
	if err := w.sync(); err != nil {
		return err
	}
	if w.sealed || w.seq == 0 {
		return nil
	}
	if err := w.alignToPage(); errors.As(err, new(*NoSpaceError)) {
		if w.off+codec.BatchHeader > w.active.size {
			return nil
		}
	} else if err != nil {
		return err
	}
	w.begin(0)
	return w.write(true)
}

// alignToPage makes the next batch start at a page boundary.
func (w *writer) alignToPage() error {
	if w.off+2*pageSize+int64(w.copies.Bytes()) > w.active.size {
		return w.startSegment(0, false)
	}
	if w.off%pageSize == 0 {
		return nil
	}
	w.begin(0)
	w.copyHeaders()
	w.buf = codec.Fill(w.buf, int(w.off), w.nextSeq, w.active.seed)
	return w.write(true)
}

// release closes all files.
func (w *writer) release() error {
	errs := []error{w.out.close()}
	for _, s := range w.segments() {
		errs = append(errs, s.file.Close())
	}
	for _, s := range w.retired {
		errs = append(errs, s.file.Close())
	}
	if w.names != nil {
		errs = append(errs, w.names.Close())
	}
	if w.lock != nil {
		errs = append(errs, w.lock.Close())
	}
	return errors.Join(errs...)
}
