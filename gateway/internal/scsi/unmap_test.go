package scsi

import (
	"encoding/binary"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

func TestUnmapRuns(t *testing.T) {
	for _, test := range []struct {
		list []byte
		want []extent
	}{
		{encodeUnmapList(), nil},
		{encodeUnmapList(0, 1, 1, 1, 2, 3), []extent{{lba: 0, blocks: 5}}},
		{encodeUnmapList(5, 1, 0, 5), []extent{{lba: 5, blocks: 1}, {lba: 0, blocks: 5}}},
		{encodeUnmapList(8, 0, 3, 1, 4, 0, 4, 2), []extent{{lba: 3, blocks: 3}}},
		{encodeUnmapList(0, 0), nil},
	} {
		var got []extent
		parseUnmapList(test.list).runs(func(e extent) bool { got = append(got, e); return true })
		if !slices.Equal(got, test.want) {
			t.Errorf("% X: %v, want %v", test.list, got, test.want)
		}
	}
	n := 0
	parseUnmapList(encodeUnmapList(0, 1, 5, 1)).runs(func(extent) bool { n++; return false })
	if n != 1 {
		t.Errorf("goes on %d times", n)
	}
}

// FuzzUnmapList: the blocks of a list that fits lie within the limits, and the runs are all of them; a fault lies in the list.
func FuzzUnmapList(f *testing.F) {
	f.Add(encodeUnmapList(0, 8, 3, 9))
	f.Add(encodeUnmapList(1<<64-1, 1))
	f.Add(encodeUnmapList(90, 11)[:20])
	f.Fuzz(func(t *testing.T, p []byte) {
		if len(p) < unmapHeader {
			return
		}
		l := parseUnmapList(p)
		const most, capacity = 50, 100
		if at, code := l.check(3, most, capacity); code != sense.NoSense {
			if at < 2 || at >= len(p) {
				t.Fatalf("%v at %d of %d bytes", code, at, len(p))
			}
			return
		}
		var want, got uint64
		fits := func(e extent) {
			if e.lba > capacity || e.blocks > capacity-e.lba { // without a sum that could overflow
				t.Fatalf("%+v", e)
			}
		}
		for i := range len(l) / unmapDescriptorLength {
			fits(l.at(i))
			want += l.at(i).blocks
		}
		l.runs(func(e extent) bool {
			fits(e)
			if e.blocks == 0 {
				t.Fatalf("%+v", e)
			}
			got += e.blocks
			return true
		})
		if got != want || got > most {
			t.Fatalf("%d blocks of %d", got, want)
		}
	})
}

// encodeUnmapList returns a parameter list of pairs: LBA and blocks.
func encodeUnmapList(pairs ...uint64) []byte {
	p := make([]byte, unmapHeader)
	for i := 0; i < len(pairs); i += 2 {
		p = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(p, pairs[i]), pairs[i+1]<<32)
	}
	binary.BigEndian.PutUint16(p, uint16(len(p)-2))
	binary.BigEndian.PutUint16(p[2:], uint16(len(p)-unmapHeader))
	return p
}
