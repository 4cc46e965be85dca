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

// writer writes batches to the end of the log: it makes the next segment when one is full, and gives back the oldest
// ones. It knows no group. The log writer alone uses it, except for kept and position.
type writer struct {
	directory
	active  *segment     // the one being written, the last of kept.segments
	off     int64        // where in active the next batch goes
	out     pageWriter   // of active, at off
	seq     uint64       // of the last batch written
	durable uint64       // the last batch that a sync has covered
	nextSeq uint64       // lower bound of the next batch's seq
	floor   uint64       // the lowest segment that recovery needs
	sealed  bool         // the last batch written is that of seal
	copies  codec.Copies // headers that are to be copied
	wanted  int64        // the size of the last batch with entries if it found no room, else 0
	buf     []byte       // the batch under construction
	// zombies are segments that left the log while they were being read.
	zombies []*segment
	// syncs counts syncs. position is durable, for goroutines other than the log writer.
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

// begin starts a batch in the buffer.
func (w *writer) begin() {
	w.nextSeq = max(w.nextSeq, w.seq+1)
	var header [codec.BatchHeader]byte
	w.buf = append(w.buf[:0], header[:]...)
}

func (w *writer) record(typ codec.Type, id layout.CopysetID, index, term uint64) codec.Record {
	return codec.Record{Type: typ, Batch: uint32(w.nextSeq), Copyset: id, Index: index, Term: term}
}

// write completes the batch in the buffer and writes it. With sync it makes all batches durable, in one go. It is never tried again
// after an error.
func (w *writer) write(sync bool) error {
	w.copyHeaders()
	records, digest := codec.Digest(w.buf)
	h := codec.Batch{
		Length: uint32(len(w.buf)), Records: records, Seq: w.nextSeq, Prev: w.seq, Durable: w.durable,
		Floor: w.floor, Digest: digest, Offset: uint64(w.off),
	}
	h.Put(w.buf, w.active.seed)
	if err := w.out.write(w.buf, sync); err != nil {
		return w.fail("write "+w.active.name(), err)
	}
	w.copies.AddBatch(w.active.number, int(w.off), w.buf)
	w.off += int64(len(w.buf))
	w.seq = w.nextSeq
	w.sealed = false
	if sync {
		w.synced()
	}
	return nil
}

// copyHeaders appends copies of the headers that lie in earlier pages to the batch in the buffer, as far as the segment has room. They take none from
// entries that wait for it.
func (w *writer) copyHeaders() {
	room := int(w.active.size-w.off-w.wanted-sealBytes) - len(w.buf)
	w.buf = w.copies.AppendTo(w.buf, w.active.number, int(w.off), room, w.nextSeq, w.active.seed)
}

// sync makes batches durable that were written without. It is never tried again after an error.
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

// synced notes that all batches are durable.
func (w *writer) synced() {
	w.durable = w.seq
	w.position.Store(w.seq)
	w.syncs.Add(1)
}

// room makes sure that a batch of size bytes fits in the active segment. Only a batch without entries may use the reserve.
func (w *writer) room(size int64, reserve bool) error {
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

// startSegment makes the segment that follows and lets the log write to it. Everything written before must be
// durable. *NoSpaceError leaves the log as it was; other errors fail it.
func (w *writer) startSegment(need int64, reserve bool) error {
	size := max(w.opts.SegmentSize, (codec.HeaderBlock+need+sealBytes+codec.HeaderBlock-1)&^(codec.HeaderBlock-1))
	sp, err := w.obtainSpare(size, reserve)
	if err != nil {
		return w.refuse("make a segment", err)
	}
	f, err := w.fs.Open(w.path(sp.name), vfs.ReadWrite)
	if err != nil {
		w.giveBack(sp)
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
	if err := w.enroll(s, sp, &h); err != nil {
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
	w.active, w.off = s, codec.HeaderBlock
	w.copies.AddSegment(&h)
	return nil
}

// enroll writes the header of a segment to a spare, and gives it the segment's name.
func (w *writer) enroll(s *segment, sp spareFile, h *codec.Segment) error {
	if _, err := s.file.WriteAt(h.AppendTo(nil), 0); err != nil {
		w.giveBack(sp)
		return w.refuse("write a segment's header", err)
	}
	if err := s.file.Sync(); err != nil {
		return w.fail("sync a segment's header", err)
	}
	if err := w.fs.Rename(w.path(sp.name), w.path(s.name())); err != nil {
		w.giveBack(sp)
		return w.refuse("rename a spare", err)
	}
	if err := w.names.Sync(); err != nil {
		return w.fail("sync the directory", err)
	}
	return nil
}

// free takes the segments below floor, which is durable, out of the log.
func (w *writer) free(floor uint64) (int, error) {
	w.kept.Lock()
	n := 0
	for n < len(w.kept.segments) && w.kept.segments[n].number < floor {
		n++
	}
	w.zombies = append(w.zombies, w.kept.segments[:n]...)
	w.kept.segments = append([]*segment(nil), w.kept.segments[n:]...)
	w.kept.Unlock()
	return n, w.buryZombies()
}

// buryZombies makes spares of the segments that left the log and are not being read any more. One whose name can not be changed at the
// moment waits for the next call.
func (w *writer) buryZombies() error {
	if len(w.zombies) == 0 {
		return nil
	}
	rest, freed := w.zombies[:0], []spareFile(nil)
	for _, s := range w.zombies {
		if s.readers.Load() > 0 {
			rest = append(rest, s)
			continue
		}
		sp, err := w.bury(s, len(freed))
		if passes(err) {
			rest = append(rest, s)
			continue
		}
		if err != nil {
			return w.fail("free a segment", err)
		}
		if sp.name != "" {
			freed = append(freed, sp)
		}
	}
	clear(w.zombies[len(rest):])
	w.zombies = rest
	// The old names must be gone for good before the files are used again.
	if err := w.names.Sync(); err != nil {
		return w.fail("sync the directory", err)
	}
	for _, sp := range freed {
		w.pool.put(sp)
	}
	return nil
}

// sealBytes is the room that each segment has left for the batch of seal, which is the last one if the log is closed.
const sealBytes = codec.BatchHeader

// seal writes a batch behind the last one: it says that the others were durable, so damage to them will not be taken for a torn
// tail. It lies in a page of its own, with copies of the headers before, so that no bad sector takes both. A segment without room for that is
// followed by another one, or, on a full disk, has the batch right behind the last one. Only an earlier release may have left no room even for it.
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
	if err := w.turnPage(); errors.As(err, new(*NoSpaceError)) {
		if w.off+codec.BatchHeader > w.active.size {
			return nil
		}
	} else if err != nil {
		return err
	}
	w.begin()
	return w.write(true)
}

// turnPage has the next batch begin a page.
func (w *writer) turnPage() error {
	if w.off+2*pageSize+int64(w.copies.Bytes()) > w.active.size {
		return w.startSegment(0, false)
	}
	if w.off%pageSize == 0 {
		return nil
	}
	w.begin()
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
	for _, s := range w.zombies {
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
