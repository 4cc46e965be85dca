package raftlog

import (
	"math/rand/v2"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// TestGapSurvivesPowerCuts: a log that has a gap opens after a power cut at any moment of its recovery, and of the summaries and
// compactions that follow. It does so whether or not the gap has become readable again.
func TestGapSurvivesPowerCuts(t *testing.T) {
	for seed := range uint64(scaled(10, 1)) {
		rng := rand.New(rand.NewPCG(seed, 5))
		l, mem, destroy := gapLog(t, Update{Copyset: 2, HardState: hard(7, 3, 0)})
		mustSummarize(t, l)
		opts := l.opts
		mem = mem.Crash(nil)
		repair := destroy(mem)
		acknowledged := uint64(100)
		fs := vfstest.NewFault(mem, func(op vfstest.Op) vfstest.Fault {
			if op.Kind == vfstest.OpReadAt {
				return vfstest.Fault{}
			}
			image := mem.Crash(rng)
			if _, err := image.Stat("log/" + segmentName(1)); err == nil && rng.IntN(2) == 0 {
				repair(image)
			}
			l := mustOpen(t, image, opts)
			voter, _ := l.Group(2)
			g, _ := l.Group(1)
			if last, _ := g.LastIndex(); last < acknowledged || voter.HardState().GetVote() != 3 || g.HardState().GetTerm() != 1 {
				t.Fatalf("seed %d, before %v: last %d of %d, %v", seed, op, last, acknowledged, voter.HardState())
			}
			return vfstest.Fault{}
		})
		l = mustOpen(t, fs, opts)
		g, _ := l.Group(1)
		for i := uint64(101); i <= 112; i++ {
			mustAppend(t, l, Update{Copyset: 1, Entries: run(i, i, 1, rng.IntN(400<<10)), HardState: hard(1, 1, i)})
			acknowledged = i
			g.Retain(i < 108)
			g.Checkpointed(i - 1)
			mustSummarize(t, l)
			if i >= 108 {
				mustAppend(t, l, Update{Copyset: 1, TruncateTo: i - 1})
			}
			if _, err := l.Compact(); err != nil {
				t.Fatal(err)
			}
		}
		mustClose(t, l)
	}
}
