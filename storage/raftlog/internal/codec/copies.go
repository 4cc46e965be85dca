package codec

import (
	"bytes"
	"slices"
)

const (
	// pageSize is the most that one bad sector can destroy, in bytes.
	pageSize = 4096
	// copiesMax bounds the size of the headers waiting to be copied, in bytes. Above it they are discarded.
	copiesMax = 1 << 20
)

// Copies buffers headers until they can be copied to a later page than their own. The zero value is empty.
type Copies struct {
	headers []byte // of the waiting batches and segments, concatenated
	waiting []waiting
}

// waiting is a batch or segment whose headers have not been copied yet.
type waiting struct {
	segment    uint64
	start, end int // segment offsets, from the start of its first header to the end of its last
	size       int // of its headers
}

// AddSegment queues a segment header.
func (c *Copies) AddSegment(h *Segment) {
	c.headers = append(c.headers, h.AppendTo(nil)[:HeaderBytes]...)
	c.add(waiting{segment: h.Number, end: HeaderBytes, size: HeaderBytes})
}

// AddBatch queues the headers of the complete batch b, which is at off in a segment.
func (c *Copies) AddBatch(segment uint64, off int, b []byte) {
	w := waiting{segment: segment, start: off, end: off + BatchHeader, size: BatchHeader}
	c.headers = append(c.headers, b[:BatchHeader]...)
	for at := BatchHeader; at < len(b); at += RecordSize(int(le.Uint32(b[at+4:]))) {
		c.headers = append(c.headers, b[at:at+RecordHeader]...)
		w.end = off + at + RecordHeader
		w.size += RecordHeader
	}
	c.add(w)
}

func (c *Copies) add(w waiting) {
	if len(c.headers) > copiesMax {
		*c = Copies{}
		return
	}
	c.waiting = append(c.waiting, w)
}

// ready returns the number of waiting items, all from one segment, that a batch at off in a segment can carry copies
// of, and the size of their headers.
func (c *Copies) ready(segment uint64, off, room int) (n, size int) {
	for _, w := range c.waiting {
		if w.segment == segment && w.start/pageSize >= off/pageSize || w.segment != c.waiting[0].segment || RecordSize(size+w.size) > room {
			break
		}
		n++
		size += w.size
	}
	return n, size
}

// copied dequeues the first n waiting items, which a batch at off in a segment has copies of. The last one stays queued
// if it extends into that batch's page.
func (c *Copies) copied(segment uint64, off, n, size int) {
	if w := &c.waiting[n-1]; w.segment == segment && (w.end-1)/pageSize >= off/pageSize {
		w.start = off
		n--
		size -= w.size
	}
	c.headers = slices.Delete(c.headers, 0, size)
	c.waiting = slices.Delete(c.waiting, 0, n)
}

// Bytes returns the size of the waiting headers.
func (c *Copies) Bytes() int { return len(c.headers) }

// AppendTo appends records with copies to b and dequeues them. b is batch seq, to be written at off in a segment. It
// adds at most room bytes.
func (c *Copies) AppendTo(b []byte, segment uint64, off, room int, seq uint64, seed uint32) []byte {
	for {
		n, size := c.ready(segment, off, room)
		if n == 0 {
			return b
		}
		r := Record{Type: Remove, Batch: uint32(seq), Index: c.waiting[0].segment}
		b = r.Append(b, c.headers[:size], seed)
		room -= RecordSize(size)
		c.copied(segment, off, n, size)
	}
}

// Skip dequeues the headers that a recovered batch at off in a segment has copies of.
func (c *Copies) Skip(segment uint64, off int) {
	for n, size := c.ready(segment, off, 2*copiesMax); n > 0; n, size = c.ready(segment, off, 2*copiesMax) {
		c.copied(segment, off, n, size)
	}
}

// Fill appends a padding record to b so that the batch ends at a page boundary. b is batch seq, to be written at off.
func Fill(b []byte, off int, seq uint64, seed uint32) []byte {
	r := Record{Type: Remove, Batch: uint32(seq)}
	end := off + len(b) + RecordHeader
	return r.Append(b, make([]byte, (end+pageSize-1)&^(pageSize-1)-end), seed)
}

// isCopy reports whether r holds header copies, a summary or padding. Losing such a record loses no data.
func (r *Record) isCopy() bool { return r.Type == Remove && r.Copyset == 0 }

// Found holds copies of the headers of one segment, keyed by batch offset. Key 0 is the segment header.
type Found map[int]found

type found struct {
	seq     uint64 // of the batch that has the copy
	headers []byte
}

// Search adds the copies of a segment's headers that it finds in the intact batches of buf, starting at off. buf is a
// segment, and seed the seed of its checksums. Of two copies for the same offset, the one from the later batch wins.
func (f Found) Search(segment uint64, buf []byte, off int, seed uint32) {
	for off+BatchHeader <= len(buf) {
		h, ok := parseHeaders(buf, off, seed)
		if !ok {
			off += RecordAlign
			continue
		}
		end := off + int(h.Length)
		for at := off + BatchHeader; at < end; {
			r, payload, ok := ParseRecord(buf[at:end], seed)
			if ok && r.isCopy() && r.Index == segment {
				f.add(h.Seq, payload)
			}
			at += RecordSize(int(r.Length))
		}
		off = end
	}
}

// add adds the copies in a record's payload.
func (f Found) add(seq uint64, p []byte) {
	for len(p) >= BatchHeader {
		off := 0
		n := HeaderBytes
		if !bytes.HasPrefix(p, []byte(segmentMagic)) {
			off = int(le.Uint64(p[56:]))
			n = BatchHeader + RecordHeader*int(le.Uint32(p[12:]))
		}
		if n > len(p) {
			return
		}
		if f[off].seq < seq {
			f[off] = found{seq: seq, headers: p[:n:n]}
		}
		p = p[n:]
	}
}

// Has reports whether there is a copy of the headers of the batch at off.
func (f Found) Has(off int) bool { return f[off].headers != nil }

// Segment returns the segment's header.
func (f Found) Segment() (Segment, bool) { return ParseSegment(f[0].headers) }

// Restore overwrites the headers of the batch at c.Off in c.Buf with their copies. It returns the offsets of the
// headers that differed. ok reports whether the batch now continues the chain and did not before.
func (c *Chain) Restore(f Found) (damaged []int, ok bool) {
	if _, ok := c.peek(); ok {
		return nil, false
	}
	x := f[c.Off].headers
	for at, n := c.Off, BatchHeader; len(x) >= n && at+n <= len(c.Buf); n = RecordHeader {
		if !bytes.Equal(c.Buf[at:at+n], x[:n]) {
			damaged = append(damaged, at)
			copy(c.Buf[at:], x[:n])
		}
		if at == c.Off {
			at += n
		} else {
			at += RecordSize(int(headerOf(x).Length))
		}
		x = x[n:]
	}
	_, ok = c.peek()
	return damaged, ok
}
