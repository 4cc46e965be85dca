package cli

import (
	"context"
	"fmt"
	"io"
	"iter"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// lostRangesMax is the number of lost ranges that an export lists. It matches the metaserver's limit for volumes.
const lostRangesMax = 64

// lostOut describes lost blocks in JSON. Ranges may be only the first ones.
type lostOut struct {
	Copysets []uint64 `json:"copysets"`
	// Bytes is null until the blocks have been counted.
	Bytes  *uint64        `json:"bytes" from:"-"`
	Ranges []lostRangeOut `json:"ranges"`
}

type lostRangeOut struct {
	OffsetBytes uint64 `json:"offset_bytes"`
	LengthBytes uint64 `json:"length_bytes"`
}

func (o *lostOut) derive(from proto.Message) {
	m := from.(*metav1.LostBlocks)
	if m.GetCountedUnixMs() != 0 {
		o.Bytes = new(m.GetBytes())
	}
}

// write writes the fields of a volume, a snapshot or an export. o may be nil.
func (o *lostOut) write(w io.Writer) {
	switch {
	case o == nil:
		return
	case o.Bytes == nil:
		writeField(w, "Lost", "some blocks, in a salvage; they have not been counted yet")
		return
	}
	writeField(w, "Lost", format.Size(*o.Bytes)+", in a salvage")
	writeRanges(w, "Lost range", o.Ranges, *o.Bytes)
}

// writeRanges writes a field for each range, and one for what they leave of the total.
func writeRanges(w io.Writer, name string, ranges []lostRangeOut, total uint64) {
	for _, r := range ranges {
		writeField(w, name, fmt.Sprintf("offset %d, length %d", r.OffsetBytes, r.LengthBytes))
		total -= min(total, r.LengthBytes)
	}
	if total > 0 {
		writeField(w, name, format.Size(total)+" more in other ranges")
	}
}

// warnLost warns if a clone or a rollback has given a volume lost blocks.
func (inv *invocation) warnLost(v *metav1.Volume) {
	if v.GetLost() != nil {
		inv.Err.Note("Part of the snapshot was lost in a salvage. Reads of these blocks of %s fail until they are overwritten: see ashlar volume show %[1]s", v.GetName())
	}
}

// checkLost fails early if the export would reach a lost range.
func (x *exporter) checkLost(ctx context.Context) error {
	if x.zeroLost || x.m.GetLost() == nil {
		return nil
	}
	for _, err := range x.ranges(ctx) {
		if err != nil {
			return err
		}
	}
	return nil
}

// ranges yields the ranges of the snapshot that are not zeroes. A lost range is an error, unless zeroLost is set.
func (x *exporter) ranges(ctx context.Context) iter.Seq2[changedRange, error] {
	return func(yield func(changedRange, error) bool) {
		for c, err := range changedRanges(ctx, x.inv, 0, x.m) {
			switch {
			case err != nil:
			case !c.data:
				continue
			case c.lost && !x.zeroLost:
				err = fmt.Errorf("%s cannot be exported: %d bytes at offset %d were lost in a salvage. "+
					"To export the rest, with zeroes in place of all lost ranges, add --zero-lost", x.out.Snapshot, c.length, c.offset)
			case c.lost:
				x.noteLost(c)
			}
			if !yield(c, err) {
				return
			}
		}
	}
}

// noteLost adds a range to the result of the export.
func (x *exporter) noteLost(c changedRange) {
	if x.out.Lost == nil {
		x.out.Lost = &lostOut{Copysets: orEmpty(x.m.GetLost().GetCopysets()), Bytes: new(uint64)}
	}
	o := x.out.Lost
	*o.Bytes += uint64(c.length)
	if len(o.Ranges) < lostRangesMax {
		o.Ranges = append(o.Ranges, lostRangeOut{uint64(c.offset), uint64(c.length)})
	}
}
