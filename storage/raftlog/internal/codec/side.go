package codec

import "github.com/ashlar-storage/ashlar/storage/layout"

const (
	// MaxEntryBytes is the largest payload of one entry.
	MaxEntryBytes = 64 << 20

	sideHeader = 12
	sideExtent = 12
	// extentsMax bounds the extents of one entry.
	extentsMax = MaxEntryBytes / layout.BlockSize
)

// Extent is a run of blocks of the disk's data file.
type Extent struct {
	// Start is the number of the first block, and Blocks the number of blocks.
	Start  uint64
	Blocks uint32
}

// Tail locates the end of a sideloaded entry's data.
type Tail struct {
	// Size is the length of the entry's data, Bytes the length of the tail, and CRC the tail's checksum.
	Size, Bytes int
	CRC         uint32
	Extents     []Extent
}

// Stored returns the length of the record's payload.
func (t *Tail) Stored() int { return sideHeader + sideExtent*len(t.Extents) + t.Size - t.Bytes }

// AppendTo appends the record's payload.
func (t *Tail) AppendTo(b, data []byte) []byte {
	b = le.AppendUint32(b, uint32(t.Bytes))
	b = le.AppendUint32(b, t.CRC)
	b = le.AppendUint32(b, uint32(len(t.Extents)))
	for _, x := range t.Extents {
		b = le.AppendUint64(b, x.Start)
		b = le.AppendUint32(b, x.Blocks)
	}
	return append(b, data[:t.Size-t.Bytes]...)
}

// ParseTail decodes the payload of a sideloaded entry's record. head is the data before the tail and aliases p.
func ParseTail(p []byte) (t *Tail, head []byte, ok bool) {
	if len(p) < sideHeader {
		return nil, nil, false
	}
	tail, n := le.Uint32(p), le.Uint32(p[8:])
	if tail == 0 || tail > MaxEntryBytes || n == 0 || n > extentsMax || len(p) < sideHeader+sideExtent*int(n) {
		return nil, nil, false
	}
	t = &Tail{Bytes: int(tail), CRC: le.Uint32(p[4:]), Extents: make([]Extent, n)}
	p = p[sideHeader:]
	for i := range t.Extents {
		t.Extents[i] = Extent{Start: le.Uint64(p), Blocks: le.Uint32(p[8:])}
		p = p[sideExtent:]
	}
	t.Size = len(p) + int(tail)
	return t, p, t.Size <= MaxEntryBytes
}
