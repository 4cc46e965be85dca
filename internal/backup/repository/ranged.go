package repository

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"math/bits"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
)

// dataRangesMax is the number of ranges after which DataRanges stops at the end of an extent.
const dataRangesMax = 1024

// RangedSpec selects a backup for reads at any offset. A deleted backup will do for as long as its objects exist.
type RangedSpec struct {
	Backup Ref
	// Size is that of the volume, which is at least that of the backup. The rest of it reads as zeroes.
	Size int64
	// Admit is called before each download of data, with its size. It is nil for urgent reads, which have memory of their own.
	Admit func(ctx context.Context, bytes int) error
}

func (r *Repository) rangedManifest(ctx context.Context, s RangedSpec) (*manifest, error) {
	m, err := r.manifest(ctx, s.Backup)
	if err != nil {
		return nil, r.explain(ctx, s.Backup, err)
	}
	return m, (&RestoreSpec{Size: s.Size}).checkSize(m)
}

// DataSlices returns the slices of a backup that have data, and about how much. It reads only the manifest.
func (r *Repository) DataSlices(ctx context.Context, s RangedSpec) (list []PlannedSlice, err error) {
	m, err := r.rangedManifest(ctx, s)
	if err != nil {
		return nil, err
	}
	for _, ref := range m.Slices {
		list = append(list, PlannedSlice{ref.Slice, ref.DataBytes})
	}
	return list, nil
}

// DataRanges returns the ranges from offset to next that have data, in order. next is above offset, and at most end. Both offsets are
// multiples of 4096. All of a slice whose index is damaged counts as data.
func (r *Repository) DataRanges(ctx context.Context, s RangedSpec, offset, end int64) (data []volumeio.Range, next int64, err error) {
	m, err := r.rangedManifest(ctx, s)
	if err != nil {
		return nil, 0, err
	}
	slice := uint32(offset / SliceSize)
	if _, ok := m.slice(slice); !ok {
		for _, ref := range m.Slices {
			if ref.Slice > slice {
				return nil, min(end, extentOffset(ref.Slice, 0)), nil
			}
		}
		return nil, end, nil
	}
	next = min(end, extentOffset(slice, sliceExtents))
	x, err := r.sharedIndex(ctx, m, slice)
	if errors.Is(err, ErrDamaged) {
		return []volumeio.Range{{Offset: offset, Length: next - offset, Data: true}}, next, nil
	} else if err != nil {
		return nil, 0, err
	}
	for n := int(offset % SliceSize / extentSize); extentOffset(slice, n) < next; n++ {
		if len(data) >= dataRangesMax {
			return data, extentOffset(slice, n), nil
		}
		if x[n] == nil {
			continue
		}
		start := extentOffset(slice, n)
		for first, count := range blockRuns(x[n].blocks & blocksBetween(start, offset, next)) {
			data = appendBlocks(data, start, first, count)
		}
	}
	return data, next, nil
}

// blocksBetween returns the blocks of the extent at start that are between two offsets.
func blocksBetween(start, offset, end int64) uint64 {
	return blockRange(int(max(offset-start, 0)/blockSize), int(min(end-start, extentSize)/blockSize))
}

// appendBlocks adds some blocks of the extent at start to a list of lower ranges.
func appendBlocks(list []volumeio.Range, start int64, first, count int) []volumeio.Range {
	r := volumeio.Range{Offset: start + int64(first)*blockSize, Length: int64(count) * blockSize, Data: true}
	if last := len(list) - 1; last >= 0 && list[last].Offset+list[last].Length == r.Offset {
		list[last].Length += r.Length
		return list
	}
	return append(list, r)
}

// ReadAt fills data, which is whole blocks, with the content of a backup at an offset. It returns the ranges that are damaged, in
// order: all blocks of a record or of the slice of an index. It does not wait for the memory of slices.
func (r *Repository) ReadAt(ctx context.Context, s RangedSpec, offset int64, data []byte) (lost []volumeio.Range, err error) {
	if offset < 0 || (offset|int64(len(data)))%blockSize != 0 {
		return nil, fmt.Errorf("%w: %d bytes at offset %d are not whole blocks", ErrInvalid, len(data), offset)
	}
	m, err := r.rangedManifest(ctx, s)
	if err != nil {
		return nil, err
	}
	clear(data)
	for len(data) > 0 {
		n := min(int64(len(data)), SliceSize-offset%SliceSize)
		more, err := r.readInSlice(ctx, s, m, offset, data[:n])
		if err != nil {
			return nil, err
		}
		lost = append(lost, more...)
		offset, data = offset+n, data[n:]
	}
	return lost, nil
}

func (r *Repository) readInSlice(ctx context.Context, s RangedSpec, m *manifest, offset int64, data []byte) (lost []volumeio.Range, err error) {
	slice, end := uint32(offset/SliceSize), offset+int64(len(data))
	if _, ok := m.slice(slice); !ok {
		return nil, nil
	}
	x, err := r.sharedIndex(ctx, m, slice)
	if errors.Is(err, ErrDamaged) {
		return []volumeio.Range{{Offset: offset, Length: end - offset, Data: true}}, nil
	} else if err != nil {
		return nil, err
	}
	var extents []*extent
	for n := int(offset % SliceSize / extentSize); extentOffset(slice, n) < end; n++ {
		if e := x[n].patched(n, blocksBetween(extentOffset(slice, n), offset, end)); e != nil {
			extents = append(extents, e)
		}
	}

	memory := r.pool.indexes.budgetsOf(r.id).urgent
	if s.Admit != nil {
		memory = r.pool.indexes.budgetsOf(r.id).background
	}
	bad, err := r.findBad(ctx, downloadsMax, r.pool.downloads(extents), func(ctx context.Context, d download) error {
		length := d.end() - d[0].offset
		if s.Admit != nil {
			if err := s.Admit(ctx, length); err != nil {
				return err
			}
		}
		size := max(int64(1)<<bits.Len(uint(length-1)), extentSize) // of the buffer; the least limits the number of requests
		if err := memory.Acquire(ctx, size); err != nil {
			return err
		}
		defer memory.Release(size)
		return r.fetchBlocks(ctx, d, func(e *extent, first int, blocks []byte) {
			copy(data[extentOffset(slice, e.number)+int64(first)*blockSize-offset:], blocks)
		})
	})
	if err != nil {
		return nil, err
	}
	for _, cause := range bad {
		if isMissing(cause) {
			if err := r.explain(ctx, s.Backup, cause); !errors.Is(err, ErrDamaged) {
				return nil, err
			}
			break
		}
	}
	lostBlocks := bad.blocks()
	for _, e := range extents {
		for first, count := range blockRuns(lostBlocks[e.number]) {
			lost = appendBlocks(lost, extentOffset(slice, e.number), first, count)
		}
	}
	return lost, nil
}

// fetchBlocks is fetch without the buffers of a slice. It calls f for each run of used blocks, with its first block in the extent.
func (r *Repository) fetchBlocks(ctx context.Context, d download, f func(e *extent, first int, blocks []byte)) error {
	pack, start := d[0].pack, d[0].offset
	length := int64(d.end() - start)
	held := r.pool.ranged.Get(int(length))
	defer r.pool.ranged.Put(held)
	records, err := r.tryGet(ctx, (*held)[:0], pack.Name, int64(start), length)
	if err := checkLength(pack.Name, records, length, err); err != nil {
		return err
	}
	c := r.cipher(pack.Name, pack.Salt)
	decoded := r.pool.ranged.Get(extentSize + decodeSlack)
	defer r.pool.ranged.Put(decoded)
	buffer := *decoded
	var crcs [extentBlocks]uint32
	for _, e := range d {
		if err := r.decode(c, e, records[e.offset-start:][:e.length], buffer[:0]); err != nil {
			return err
		}
		sums := crcs[:bits.OnesCount64(e.blocks)]
		for i := range sums {
			sums[i] = crc32.Checksum(buffer[i*blockSize:][:blockSize], castagnoli)
		}
		if combineCRCs(sums) != e.crc {
			return wrongChecksums(e)
		}
		for first, count := range blockRuns(e.used()) {
			f(e, first, buffer[place{0, e.blocks}.of(first)*blockSize:][:count*blockSize])
		}
	}
	return nil
}
