package raftlog

import (
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog/internal/codec"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// restoredMax bounds the number of batches whose headers are restored. With more, the disk is considered failed.
const restoredMax = 1000

// restored tracks the headers that recovery has restored from copies, in memory only.
type restored struct {
	// headers are the restored segment headers.
	headers map[uint64]codec.Segment
	// guessed are the segments without a header or a copy of it.
	guessed map[uint64]bool
	// records are the locations of the restored record headers.
	records map[recordAt]bool
	batches int
	// copies are the header copies found for segment.
	copies  codec.Found
	segment uint64
}

type recordAt struct {
	segment uint64
	off     uint32
}

// newRecovery returns a recovery for l.
func newRecovery(l *Log) *recovery {
	r := &recovery{l: l, groups: map[layout.CopysetID]*builder{}}
	r.restored.headers = map[uint64]codec.Segment{}
	r.restored.guessed = map[uint64]bool{}
	r.restored.records = map[recordAt]bool{}
	return r
}

// report records damage for Log.Damaged.
func (r *recovery) report(e *CorruptError) {
	if len(r.l.damaged) < damagedMax {
		r.l.damaged = append(r.l.damaged, e)
	}
}

// restore restores the headers of the batch at which the chain breaks, and reports whether the chain now continues.
func (r *recovery) restore(seg *segment, c *codec.Chain) bool {
	d := &r.restored
	d.batches++
	if d.batches > restoredMax {
		return false
	}
	if d.segment != seg.number || !d.copies.Has(c.Off) {
		d.segment = seg.number
		d.copies = codec.Found{}
		d.copies.Search(seg.number, c.Buf, c.Off, seg.seed)
		if next := r.peek(seg.number + 1); next != nil {
			d.copies.Search(seg.number, next, codec.HeaderBlock, codec.Seed(r.l.opts.Identity, seg.number+1))
		}
	}
	damaged, ok := c.Restore(d.copies)
	if !ok {
		return false
	}
	for _, off := range damaged {
		if off == c.Off {
			r.report(&CorruptError{Segment: seg.name(), Offset: int64(off), Reason: "the header of a batch is damaged"})
			continue
		}
		d.records[recordAt{seg.number, uint32(off)}] = true
	}
	return true
}

// peek returns the content of a segment, or nil if it is missing or unreadable.
func (r *recovery) peek(number uint64) []byte {
	buf, unread := r.buf, r.unread
	defer func() { r.buf, r.unread = buf, unread }()
	r.buf = nil
	seg, _, err := r.load(number)
	if err != nil {
		return nil
	}
	_ = seg.file.Close() // it was only read
	return r.buf
}

// header returns the header of a segment.
func (r *recovery) header(number uint64) (codec.Segment, error) {
	h, f, err := r.l.loadHeader(number, r.restoreHeader)
	if err != nil {
		return h, err
	}
	return h, f.Close()
}

// restoreHeader returns the copy of a damaged segment header from the segment's first batch, or else a guess.
func (r *recovery) restoreHeader(number uint64, f vfs.File) (codec.Segment, bool) {
	if h, ok := r.restored.headers[number]; ok {
		return h, true
	}
	size, err := f.Size()
	if err != nil || size > MaxBatchBytes+2*codec.HeaderBlock {
		return codec.Segment{}, false
	}
	buf := make([]byte, size)
	if _, err := readPages(f, buf); err != nil {
		return codec.Segment{}, false
	}
	copies := codec.Found{}
	copies.Search(number, buf, codec.HeaderBlock, codec.Seed(r.l.opts.Identity, number))
	h, ok := copies.Segment()
	if ok {
		r.report(&CorruptError{Segment: segmentName(number), Reason: "the header of the segment is damaged"})
	} else {
		h, ok = r.guessHeader(number, f)
	}
	if ok {
		r.restored.headers[number] = h
	}
	return h, ok
}
