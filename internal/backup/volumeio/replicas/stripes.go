package replicas

import (
	"iter"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// WholeBlocks rounds a number of bytes up to whole blocks.
func WholeBlocks(n int64) int64 {
	return (n + layout.BlockSize - 1) / layout.BlockSize * layout.BlockSize
}

// StripeSize returns the number of bytes in one stripe of chunks.
func StripeSize(m *layout.Map) int64 { return int64(m.ChunkSize) * int64(m.StripeCount) }

// Inside reports whether a range consists of whole blocks of a volume.
func Inside(m *layout.Map, offset, length int64) bool {
	return offset >= 0 && length >= 0 && (offset|length)%layout.BlockSize == 0 && length <= WholeBlocks(m.Size)-offset
}

// Extents yields the parts of chunks that make up a range, which must be Inside the volume. Unlike Map.Split, it joins
// the stripe units of a chunk, up to most bytes.
func Extents(m *layout.Map, offset, length int64, most uint32) iter.Seq[layout.Extent] {
	stripe := StripeSize(m)
	unit := int64(m.StripeUnit)
	row := unit * int64(m.StripeCount)
	// below returns how many of the first n bytes of a stripe are in its chunk k.
	below := func(n int64, k uint32) uint32 {
		n = min(max(n, 0), stripe)
		return uint32(n/row*unit + min(max(n%row-int64(k)*unit, 0), unit))
	}
	return func(yield func(layout.Extent) bool) {
		for start := offset / stripe * stripe; start < offset+length; start += stripe {
			for k := range m.StripeCount {
				e := layout.Extent{Chunk: layout.ChunkID{Volume: m.CopyID(), Index: uint32(start/stripe)*m.StripeCount + k}, Offset: below(offset-start, k)}
				e.Copyset, _ = m.Copyset(e.Chunk.Index)
				for end := below(offset+length-start, k); e.Offset < end; e.Offset += e.Length {
					e.Length = min(end-e.Offset, most)
					if !yield(e) {
						return
					}
				}
			}
		}
	}
}

// Buffer is the data of a volume at Offset, with the CRC32C of each block.
type Buffer struct {
	Offset int64
	Data   []byte
	CRCs   []uint32
}

// Parts returns the parts of b that make up an extent, in order. They share b's memory.
func (b Buffer) Parts(m *layout.Map, e layout.Extent) (parts []Buffer) {
	for off, end := e.Offset, e.Offset+e.Length; off < end; {
		n := min(end-off, m.StripeUnit-off%m.StripeUnit)
		offset := m.Offset(e.Chunk.Index, off)
		from, to := offset-b.Offset, offset-b.Offset+int64(n)
		parts = append(parts, Buffer{offset, b.Data[from:to:to], b.CRCs[from/layout.BlockSize : to/layout.BlockSize : to/layout.BlockSize]})
		off += n
	}
	return parts
}
