package san

import (
	"context"
	"fmt"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/backup/fill"
)

const (
	// extentsMax limits the descriptors in a response to GET LBA STATUS.
	extentsMax = 2048
	// blindSpan is how many bytes count as data after a response that says nothing usable. The LUN is then asked again.
	blindSpan = 64 << 20
	// deallocated is the provisioning status of a hole.
	deallocated = 1
)

// Data implements fill.Source.
func (s *Source) Data(ctx context.Context, offset, end int64) (data []fill.Range, next int64, err error) {
	if offset < 0 || (offset|end)%volumeBlock != 0 || end <= offset || end > roundUp(s.size) {
		return nil, 0, fmt.Errorf("%s: the range from %d to %d is unaligned or beyond the end", s.url, offset, end)
	}
	var holes []fill.Range
	err = s.use(ctx, fill.Background, toCopy, func(ctx context.Context, u unit, d disk) error {
		if holes, next = nil, end; !d.thin || s.falseHoles.Load() {
			return nil
		}
		list, err := u.getLBAStatus(ctx, offset/d.block, 8+16*extentsMax)
		if key := statusOf(err).Sense.Key; key != 0 && key != unitAttention {
			return nil // the reads show whether the LUN works
		} else if err != nil {
			return err
		}
		if holes, next = parseHoles(list, d, offset, end); len(holes) == 0 {
			return nil
		}
		// One sample exposes a LUN that reports everything as deallocated, or whose holes are not zeroes.
		sample := make([]byte, d.block)
		err = u.read(ctx, holes[0].Offset, sample, d.block)
		switch {
		case statusOf(err).Sense.Key == mediumError:
			holes, err = nil, nil
		case err == nil && slices.Max(sample) != 0:
			s.falseHoles.Store(true)
			holes = nil
		}
		return err
	})
	if err != nil {
		return nil, 0, err
	}
	for _, h := range append(holes, fill.Range{Offset: next}) {
		if h.Offset > offset {
			data = append(data, fill.Range{Offset: offset, Length: h.Offset - offset})
		}
		offset = h.End()
	}
	return data, next, nil
}

// parseHoles returns the whole volume blocks from offset to next that a response to GET LBA STATUS reports as deallocated.
//
// The list ends at a gap or an empty descriptor: tgt truncates the length of an extent to 32 bits. A list with an overlap, or
// that reaches beyond the LUN, is not believed at all.
func parseHoles(list []byte, d disk, offset, end int64) (holes []fill.Range, next int64) {
	blind := min(end, offset+blindSpan)
	if len(list) < 8 {
		return nil, blind
	}
	list = list[8:max(8, min(int64(len(list)), 4+int64(be.Uint32(list))))]
	blocks, at := uint64(d.size/d.block), uint64(offset/d.block)
	for first := true; len(list) >= 16; first, list = false, list[16:] {
		lba, count := be.Uint64(list), uint64(be.Uint32(list[8:]))
		if count == 0 || lba > at {
			break
		}
		// Only the first extent may begin before the block that was asked for.
		if lba < at && !first || lba+count <= at || lba+count > blocks {
			return nil, blind
		}
		extent := fill.Range{Offset: int64(at) * d.block, Length: int64(lba+count-at) * d.block}
		switch last := len(holes) - 1; {
		case list[12]&0x0f != deallocated:
		case last >= 0 && holes[last].End() == extent.Offset:
			holes[last].Length += extent.Length
		default:
			holes = append(holes, extent)
		}
		at = lba + count
	}
	if next = min(end, roundUp(int64(at)*d.block)); next == offset {
		return nil, blind
	}
	whole := holes[:0]
	for _, h := range holes {
		if from, to := roundUp(h.Offset), min(next, h.End()&^(volumeBlock-1)); from < to {
			whole = append(whole, fill.Range{Offset: from, Length: to - from})
		}
	}
	return whole, next
}
