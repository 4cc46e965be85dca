package codec

import "hash/crc32"

// Chain iterates over the batches of one segment as long as they are intact and each links to the previous one. A batch
// header has its own checksum and a digest of its record headers. That distinguishes a damaged payload, which affects
// only its record, from damage to the structure.
type Chain struct {
	// Buf is the segment, and Seed the seed of its checksums.
	Buf  []byte
	Seed uint32
	// Off is the end of the last good batch; Seq and Floor are from that batch. They start with the values from the
	// segment header.
	Off        int
	Seq, Floor uint64
	// Durable is the highest Seq known to be synced. In a later batch, a damaged payload is a torn write and ends the
	// chain.
	Durable uint64

	batch Batch
	at    int // offset of batch
	// damaged are the offsets of its records whose payload is damaged.
	damaged []int
}

// Begin returns a Chain at the start of the segment in buf, whose header is h.
func Begin(h Segment, seed uint32, buf []byte) Chain {
	return Chain{Buf: buf, Seed: seed, Off: HeaderBlock, Seq: h.Prev, Floor: h.Floor}
}

// Next advances to the next batch and returns its flags. ok is false at the end of the chain.
func (c *Chain) Next() (flags uint32, ok bool) {
	h, ok := c.peek()
	if !ok {
		return 0, false
	}
	c.verify(h)
	if len(c.damaged) > 0 && h.Seq > c.Durable {
		return 0, false
	}
	c.batch = h
	c.at = c.Off
	c.Off += int(h.Length)
	c.Seq = h.Seq
	c.Floor = h.Floor
	return h.Flags, true
}

// Skip moves a broken chain to the next later batch whose headers are intact. If there is none, it moves to the end of the
// segment and returns false. That batch may be left over from a crash, in which case no acknowledged one follows it.
func (c *Chain) Skip() bool {
	for c.Off += RecordAlign; c.Off < len(c.Buf); c.Off += RecordAlign {
		if h, ok := parseHeaders(c.Buf, c.Off, c.Seed); ok && h.Prev >= c.Seq && h.Seq > h.Prev {
			c.Seq = h.Prev
			return true
		}
	}
	c.Off = len(c.Buf)
	return false
}

// peek returns the header of the batch at c.Off if it continues the chain and all its headers are intact.
func (c *Chain) peek() (h Batch, ok bool) {
	h, ok = parseHeaders(c.Buf, c.Off, c.Seed)
	return h, ok && h.Prev == c.Seq && h.Seq > c.Seq
}

// parseHeaders returns the header of the batch at off in a segment. ok reports whether it and all its record headers
// are intact.
func parseHeaders(buf []byte, off int, seed uint32) (h Batch, ok bool) {
	h, ok = ParseBatch(buf, off, seed)
	if !ok || h.Length < BatchHeader || uint64(h.Length) > uint64(len(buf)-off) {
		return h, false
	}
	b := buf[off+BatchHeader : off+int(h.Length)]
	n, digest := uint32(0), uint32(0)
	for ; len(b) > 0; n++ {
		if len(b) < RecordHeader {
			return h, false
		}
		rec := headerOf(b)
		if rec.Batch != uint32(h.Seq) || uint64(rec.Length) > uint64(len(b)-RecordHeader) || RecordSize(int(rec.Length)) > len(b) {
			return h, false
		}
		digest = crc32.Update(digest, castagnoli, b[:RecordHeader])
		b = b[RecordSize(int(rec.Length)):]
	}
	return h, n == h.Records && digest == h.Digest
}

// verify records which payloads of the batch at c.Off are damaged.
func (c *Chain) verify(h Batch) {
	c.damaged = c.damaged[:0]
	for at, end := c.Off+BatchHeader, c.Off+int(h.Length); at < end; {
		rec, _, ok := ParseRecord(c.Buf[at:end], c.Seed)
		if !ok {
			c.damaged = append(c.damaged, at)
		}
		at += RecordSize(int(rec.Length))
	}
}

// Sealed reports whether the last good batch is a seal: it starts a page and contains only header copies. A seal marks
// all earlier batches as durable.
func (c *Chain) Sealed() bool {
	b := c.Buf[c.at:c.Off]
	for at := BatchHeader; at < len(b); {
		rec := headerOf(b[at:])
		if !rec.isCopy() {
			return false
		}
		at += RecordSize(int(rec.Length))
	}
	return c.batch.Seq != 0 && c.at%pageSize == 0
}

// Note updates copies as if the last good batch of a segment had just been written.
func (c *Chain) Note(segment uint64, copies *Copies) {
	b := c.Buf[c.at:c.Off]
	for at := BatchHeader; at < len(b); {
		rec := headerOf(b[at:])
		if rec.isCopy() {
			copies.Skip(segment, c.at)
			break
		}
		at += RecordSize(int(rec.Length))
	}
	copies.AddBatch(segment, c.at, b)
}

// Torn reports whether a batch with intact headers continues the chain, and returns its Seq and length. The length is
// at least that of a batch header.
func (c *Chain) Torn() (seq uint64, length int, ok bool) {
	h, ok := c.peek()
	return h.Seq, max(int(h.Length), BatchHeader), ok
}

// Records calls fn for each record of the last good batch, in order, with its offset in the segment, until fn returns
// an error. payload is nil if it is damaged.
func (c *Chain) Records(fn func(off uint32, rec Record, payload []byte) error) error {
	damaged := c.damaged
	for at, end := c.at+BatchHeader, c.at+int(c.batch.Length); at < end; {
		rec := headerOf(c.Buf[at:])
		payload := c.Buf[at+RecordHeader : at+RecordHeader+int(rec.Length)]
		if len(damaged) > 0 && damaged[0] == at {
			payload = nil
			damaged = damaged[1:]
		}
		if err := fn(uint32(at), rec, payload); err != nil {
			return err
		}
		at += RecordSize(int(rec.Length))
	}
	return nil
}

// Evidence scans all batch headers from c.Off on, whether or not they continue the chain. It returns the highest Seq,
// the highest Durable, and the offset of a header with that Durable.
func (c *Chain) Evidence() (seen, durable uint64, says int) {
	w := *c
	note := func(h Batch, at int) {
		seen = max(seen, h.Seq)
		if h.Durable > durable {
			durable = h.Durable
			says = at
		}
	}
	for h, ok := w.peek(); ok; h, ok = w.peek() {
		note(h, w.Off)
		w.Off += int(h.Length)
		w.Seq = h.Seq
	}
	for at := w.Off; at+BatchHeader <= len(w.Buf); at += RecordAlign {
		if le.Uint32(w.Buf[at:]) != batchMagic {
			continue
		}
		if h, ok := ParseBatch(w.Buf, at, w.Seed); ok {
			note(h, at)
		}
	}
	return seen, durable, says
}
