package san

import (
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/backup/fill"
)

// statusList returns a response to GET LBA STATUS. Each extent is its first block, its length and its status.
func statusList(extents ...[3]uint64) []byte {
	list := be.AppendUint64(nil, uint64(4+16*len(extents))<<32)
	for _, e := range extents {
		list = append(be.AppendUint32(be.AppendUint64(list, e[0]), uint32(e[1])), byte(e[2]), 0, 0, 0)
	}
	return list
}

func TestParseHoles(t *testing.T) {
	const k, offset, end = volumeBlock, volumeBlock, 10 * volumeBlock
	d := disk{size: end - 512, block: 512}
	for name, c := range map[string]struct {
		list  []byte
		holes []fill.Range
		next  int64
	}{
		"rounded inwards":    {statusList([3]uint64{8, 1, 0}, [3]uint64{9, 22, 1}, [3]uint64{31, 48, 3}), []fill.Range{{Offset: 2 * k, Length: k}}, end},
		"joined":             {statusList([3]uint64{8, 4, 1}, [3]uint64{12, 4, 1}), []fill.Range{{Offset: k, Length: k}}, 2 * k},
		"begins earlier":     {statusList([3]uint64{0, 20, 1}), []fill.Range{{Offset: k, Length: k}}, 3 * k},
		"up to the end":      {statusList([3]uint64{8, 71, 1}), []fill.Range{{Offset: k, Length: 8 * k}}, end},
		"gap":                {statusList([3]uint64{8, 8, 1}, [3]uint64{24, 8, 1}), []fill.Range{{Offset: k, Length: k}}, 2 * k},
		"anchored, unknown":  {statusList([3]uint64{8, 8, 2}, [3]uint64{16, 8, 4}, [3]uint64{24, 8, 9}), nil, 4 * k},
		"begins later":       {statusList([3]uint64{16, 8, 1}), nil, end},
		"ends earlier":       {statusList([3]uint64{0, 8, 1}), nil, end},
		"overlap":            {statusList([3]uint64{8, 16, 1}, [3]uint64{16, 16, 0}), nil, end},
		"beyond the LUN":     {statusList([3]uint64{8, 72, 1}), nil, end},
		"empty extent":       {statusList([3]uint64{8, 0, 1}), nil, end},
		"beyond its length":  {append(statusList(), statusList([3]uint64{8, 8, 1})[8:]...), nil, end},
		"partial descriptor": {statusList([3]uint64{8, 8, 1})[:23], nil, end},
		"length 0":           {make([]byte, 24), nil, end},
	} {
		if holes, next := parseHoles(c.list, d, offset, end); !slices.Equal(holes, c.holes) || next != c.next {
			t.Errorf("%s: holes %v up to %d; want %v up to %d", name, holes, next, c.holes, c.next)
		}
	}
}
