package disk

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Copy reads and verifies blocks, and writes them to their new addresses. It reports which ones were intact; the
// others' copies must not be used.
func (b *File) Copy(moves []extent.Move) (intact []bool, err error) {
	buf := buffer()
	defer buffers.Put(buf)
	intact = slices.Repeat([]bool{true}, len(moves))
	for first := 0; first < len(moves); first += ScanMax {
		var from []extent.Entry
		var to []extent.Run
		for _, m := range moves[first:min(first+ScanMax, len(moves))] {
			from = append(from, m.From)
			to = extent.AppendRun(to, m.To, 1)
		}

		data := (*buf)[:len(from)*layout.BlockSize]
		_, err := b.ReadBulk(from, data, func(i int, _ error) error {
			intact[first+i] = false
			return nil
		})
		if err != nil {
			return nil, err
		}
		if err := b.WriteRuns(to, data); err != nil {
			return nil, err
		}
	}
	return intact, nil
}
