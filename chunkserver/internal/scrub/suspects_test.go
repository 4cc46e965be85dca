package scrub

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestSuspect: a reported block is listed immediately, with or without a running pass, and with the version that has it.
// It leaves the list within about a minute of its overwrite.
func TestSuspect(t *testing.T) {
	for _, interval := range []time.Duration{0, 7 * day} {
		synctest.Test(t, func(t *testing.T) {
			ch := layout.ChunkID{Volume: 3, Index: 900}
			current := Place{1, 3, 900, 7, 0}
			old := Place{1, 3, 900, 70, 9}
			d := &fakeDisk{
				copysets: map[layout.CopysetID]int{1: 1000}, blocks: 1000, bad: map[Place]bool{current: true, old: true},
				versions: []blockstore.VersionLeaf{{Chunk: ch, Index: 1, Version: 4}, {Chunk: ch, Index: 1, Version: 9}},
			}
			b := newBench(t, d, interval, 64*mib)
			defer func() { b.stop() }()
			for _, block := range []uint32{7, 7, 8, 70, 70} {
				b.Suspect(&blockstore.ChecksumError{Copyset: 1, Chunk: ch, Block: block})
			}
			time.Sleep(2 * time.Second)
			st := b.State()
			if len(st.Bad) != 2 || st.Bad[0].Place != current || st.Bad[1].Place != old || b.Counters().Damaged.Load() != 2 || st.Tally.Damaged != 0 {
				t.Fatalf("%+v", st)
			}
			d.set(func() { delete(d.bad, current) })
			time.Sleep(2 * retrySoonest)
			if st := b.State(); len(st.Bad) != 1 || st.Bad[0].Place != old {
				t.Fatalf("after the overwrite: %+v", st)
			}
		})
	}
}
