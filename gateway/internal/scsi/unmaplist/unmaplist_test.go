package unmaplist

import (
	"encoding/binary"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

func TestUnmapRuns(t *testing.T) {
	for _, test := range []struct {
		list []byte
		want []Extent
	}{
		{unmapParameters(), nil},
		{unmapParameters(0, 1, 1, 1, 2, 3), []Extent{{0, 5}}},
		{unmapParameters(5, 1, 0, 5), []Extent{{5, 1}, {0, 5}}},
		{unmapParameters(8, 0, 3, 1, 4, 0, 4, 2), []Extent{{3, 3}}},
		{unmapParameters(0, 0), nil},
	} {
		var got []Extent
		Parse(test.list).Runs(func(e Extent) bool { got = append(got, e); return true })
		if !slices.Equal(got, test.want) {
			t.Errorf("% X: %v, want %v", test.list, got, test.want)
		}
	}
	n := 0
	Parse(unmapParameters(0, 1, 5, 1)).Runs(func(Extent) bool { n++; return false })
	if n != 1 {
		t.Errorf("goes on %d times", n)
	}
}

// FuzzUnmapList: the blocks of a list that fits lie within the limits, and the runs are all of them; a fault lies in the list.
func FuzzUnmapList(f *testing.F) {
	f.Add(unmapParameters(0, 8, 3, 9))
	f.Add(unmapParameters(1<<64-1, 1))
	f.Add(unmapParameters(90, 11)[:20])
	f.Fuzz(func(t *testing.T, p []byte) {
		if len(p) < Header {
			return
		}
		l := Parse(p)
		const most, capacity = 50, 100
		if at, code := l.Check(3, most, capacity); code != sense.NoSense {
			if at < 2 || at >= len(p) {
				t.Fatalf("%v at %d of %d bytes", code, at, len(p))
			}
			return
		}
		var want, got uint64
		fits := func(e Extent) {
			if e.LBA > capacity || e.Blocks > capacity-e.LBA { // without a sum that could overflow
				t.Fatalf("%+v", e)
			}
		}
		for i := range len(l) / descriptorLen {
			fits(l.at(i))
			want += l.at(i).Blocks
		}
		l.Runs(func(e Extent) bool {
			if fits(e); e.Blocks == 0 {
				t.Fatalf("%+v", e)
			}
			got += e.Blocks
			return true
		})
		if got != want || got > most {
			t.Fatalf("%d blocks of %d", got, want)
		}
	})
}

// unmapParameters returns a parameter list of pairs: LBA and blocks.
func unmapParameters(pairs ...uint64) []byte {
	p := make([]byte, Header)
	for i := 0; i < len(pairs); i += 2 {
		p = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(p, pairs[i]), pairs[i+1]<<32)
	}
	binary.BigEndian.PutUint16(p, uint16(len(p)-2))
	binary.BigEndian.PutUint16(p[2:], uint16(len(p)-Header))
	return p
}
