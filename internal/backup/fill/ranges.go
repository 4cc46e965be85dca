package fill

import (
	"context"
	"fmt"
)

// between returns the range from one offset to another. It is empty if they are not in order.
func between(offset, end int64) Range { return Range{offset, max(end-offset, 0)} }

// within returns the part of r that is in other.
func (r Range) within(other Range) Range {
	return between(max(r.Offset, other.Offset), min(r.End(), other.End()))
}

// in returns the part of data, which holds the bytes of span, that belongs to r.
func (r Range) in(data []byte, span Range) []byte { return data[r.Offset-span.Offset:][:r.Length] }

// AppendRange adds a range that starts at or after those of a list, and joins it with the last one if they touch.
func AppendRange(list []Range, r Range) []Range {
	last := len(list) - 1
	switch {
	case r.Length == 0:
		return list
	case last >= 0 && r.Offset <= list[last].End():
		list[last] = between(list[last].Offset, max(list[last].End(), r.End()))
		return list
	}
	return append(list, r)
}

// divide returns the parts of list that are outside and inside of other. Both are in order.
func divide(list, other []Range) (outside, inside []Range) {
	for _, r := range list {
		at := r.Offset
		for _, o := range other {
			if both := r.within(o); both.Length > 0 {
				outside = AppendRange(outside, between(at, both.Offset))
				inside = AppendRange(inside, both)
				at = both.End()
			}
		}
		outside = AppendRange(outside, between(at, r.End()))
	}
	return outside, inside
}

func totalLength(list []Range) (n int64) {
	for _, r := range list {
		n += r.Length
	}
	return n
}

// listFunc is as Source.Data.
type listFunc func(ctx context.Context, offset, end int64) (ranges []Range, next int64, err error)

// listing walks upwards through the ranges of a listFunc.
type listing struct {
	list listFunc
	end  int64
	// ranges are all that are left below next.
	ranges []Range
	next   int64
}

// seek returns the first range from an offset on, which is at least that of the last call. It makes at most one call of list.
// An empty result means that there is no range up to its offset, which is above the given one.
func (l *listing) seek(ctx context.Context, offset int64) (Range, error) {
	if offset >= l.next {
		ranges, next, err := l.list(ctx, offset, l.end)
		if err != nil {
			return Range{}, err
		}
		if err := checkListing(ranges, offset, next, l.end); err != nil {
			return Range{}, err
		}
		l.ranges, l.next = ranges, next
	}
	for len(l.ranges) > 0 && l.ranges[0].End() <= offset {
		l.ranges = l.ranges[1:]
	}
	if len(l.ranges) == 0 {
		return Range{Offset: l.next}, nil
	}
	return l.ranges[0].within(between(offset, l.next)), nil
}

// checkListing refuses a result that would make a pass skip blocks, or stand still.
func checkListing(ranges []Range, offset, next, end int64) error {
	if next <= offset || next > end || next%blockSize != 0 {
		return fmt.Errorf("a list of ranges from offset %d ends at offset %d", offset, next)
	}
	for _, r := range ranges {
		if r.Offset < offset || r.Length <= 0 || r.Length > next-r.Offset || (r.Offset|r.Length)%blockSize != 0 {
			return fmt.Errorf("a list of ranges has %d bytes at offset %d, which are out of order or not whole blocks", r.Length, r.Offset)
		}
		offset = r.End()
	}
	return nil
}
