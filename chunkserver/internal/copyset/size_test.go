package copyset

import (
	"math/rand/v2"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// client sends random commands of one state, and settles what it sent now and then.
type client struct {
	rng *rand.Rand
	low layout.Seq
}

func (x *client) command() *Command {
	c := randomCommand(x.rng)
	if c.Seq != 0 {
		c.LowWater, c.Seq = x.low, x.low+layout.Seq(x.rng.IntN([]int{1, 3, 70, Window}[x.rng.IntN(4)]))
		if x.rng.IntN(100) == 0 {
			x.low += layout.Seq(x.rng.IntN([]int{3, 70, 700, 2 * Window}[x.rng.IntN(4)]))
		}
	}
	return c
}

// TestSize: the encoding never takes more than Size says, and a restart does not change that.
func TestSize(t *testing.T) {
	for seed := range uint64(20) {
		cl := client{rand.New(rand.NewPCG(seed, 3)), 1}
		x := &machine{New(founding(), 1, 1), newMem()}
		empty := len(x.s.Marshal())
		for i := range 1000 {
			c := cl.command()
			if seed%2 == 1 && i%7 == 0 {
				c = randomStep(cl.rng, i)
			}
			if c.Op == OpDeleteVolume && i%100 > 0 {
				continue
			}
			if _, err := x.apply(c); err != nil {
				t.Fatal(err)
			}
			if i%10 > 0 {
				continue
			}
			b := x.s.Marshal()
			if len(b) > empty+x.s.Size()+8 { // the applied index grows too
				t.Fatalf("seed %d, command %d: %d bytes, and %d of an empty state, are more than %d", seed, i, len(b), empty, x.s.Size())
			}
			s, err := Unmarshal(b)
			if err != nil || s.Size() != x.s.Size() {
				t.Fatalf("seed %d, command %d: %d bytes become %d: %v", seed, i, x.s.Size(), s.Size(), err)
			}
		}
	}
}

// TestGrows: commands that are said not to enlarge a state add an outcome for each initiator at most, however many there are.
func TestGrows(t *testing.T) {
	for seed := range uint64(20) {
		cl := client{rand.New(rand.NewPCG(seed, 4)), 1}
		x := &machine{New(founding(), 1, 1), newMem()}
		apply := func(c *Command) {
			if _, err := x.apply(c); err != nil {
				t.Fatal(err)
			}
		}
		for range 300 {
			if c := cl.command(); c.Op != OpDeleteVolume {
				apply(c)
			}
		}
		least := x.s.Size()
		took := 0
		for i := range 5000 {
			c := cl.command()
			switch i % 10 {
			case 0:
				c.Initiator += 100
			case 1:
				c.Chunk.Volume += 100
			}
			if c.Op == OpDeleteVolume && i < 4900 || x.s.View().Grows(c) {
				continue
			}
			apply(c)
			took++
			if x.s.Size() > least+x.s.pairs*doneBytes {
				t.Fatalf("seed %d, command %d: %d bytes became %d by %+v", seed, i, least, x.s.Size(), c)
			}
			least = min(least, x.s.Size())
		}
		if took < 1000 {
			t.Errorf("seed %d: only %d commands were taken", seed, took)
		}
	}
}

// TestGrowsByRule: one command of each kind.
func TestGrowsByRule(t *testing.T) {
	x := &machine{New(founding(), 1, 1), newMem()}
	for _, line := range []string{"write data=x seq=1", "raise-access access=3", "write data=x seq=2 low=2 ini=2 access=3"} {
		if got := x.line(t, line); got != "OK" {
			t.Fatalf("%s: %s", line, got)
		}
	}
	at := func(op Op, volume, ini int, seq, low layout.Seq) *Command {
		return &Command{
			Op: op, Chunk: layout.ChunkID{Volume: layout.VolumeID(volume)}, Initiator: layout.InitiatorID(ini), Seq: seq, LowWater: low,
		}
	}
	for i, c := range []struct {
		*Command
		grows bool
	}{
		{at(OpWrite, 1, 1, 9, 9), false},
		{at(OpWrite, 1, 1, 9, 8), true},
		{at(OpDiscard, 1, 3, 9, 9), true},
		{at(OpWriteZeroes, 2, 1, 9, 9), true},
		{at(OpCompareAndWrite, 1, 1, 9, 9), true},
		{at(OpRaise, 1, 1, 0, 0), false},
		{at(OpRaise, 1, 3, 0, 0), true},
		{at(OpRaiseAccess, 1, 0, 0, 0), false},
		{at(OpRaiseAccess, 2, 0, 0, 0), true},
		{at(OpDeleteVolume, 1, 0, 0, 0), false},
		{at(OpDeleteVolume, 2, 0, 0, 0), true},
		{at(OpPause, 1, 0, 9, 0), true},
		{at(OpSeal, 1, 0, 9, 0), false},
		{at(OpDigest, 0, 0, 0, 0), false},
	} {
		if got := x.s.View().Grows(c.Command); got != c.grows {
			t.Errorf("case %d: %v", i, got)
		}
	}
}
