package backend

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"
)

// pattern is a volume whose blocks are allocated as a function says. It counts what it is asked for.
type pattern struct {
	allocated func(block int64) bool
	// runsMax, unless 0, limits the runs in a response.
	runsMax         int
	requests, bytes int64
}

func (p *pattern) Allocation(_ context.Context, off, length int64) (runs []Run, _ error) {
	p.requests++
	p.bytes += length
	for at, end := off, off+length; at < end; {
		next := min(at-at%Block+Block, end)
		runs = appendRun(runs, Run{next - at, p.allocated(at / Block)})
		at = next
	}
	if p.runsMax > 0 {
		runs = runs[:min(len(runs), p.runsMax)]
	}
	return runs, nil
}

func appendRun(runs []Run, r Run) []Run {
	if n := len(runs); n > 0 && runs[n-1].Allocated == r.Allocated {
		runs[n-1].Length += r.Length
		return runs
	}
	return append(runs, r)
}

func walk(t *testing.T, p *pattern, off, length, grain int64) (runs []Run) {
	t.Helper()
	for w := NewWalk(p, off, length, grain); length > 0; {
		r, err := w.Next(t.Context())
		if err != nil || r.Length <= 0 {
			t.Fatalf("%+v after %v: %v", r, runs, err)
		}
		runs = append(runs, r)
		length -= r.Length
	}
	return runs
}

// TestWalkMatchesModel: the part of a grain that is in the range is a hole exactly if none of its blocks is allocated.
func TestWalkMatchesModel(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		var blocks []bool
		for len(blocks) < 200 {
			blocks = append(blocks, slices.Repeat([]bool{rng.IntN(2) == 0}, 1+rng.IntN(30))...)
		}
		grain := int64(Block) << rng.IntN(5)
		off, length := 512*rng.Int64N(800), 512*(1+rng.Int64N(800))
		var want []Run
		for at, end := off, off+length; at < end; {
			next := min(at-at%grain+grain, end)
			want = appendRun(want, Run{next - at, slices.Contains(blocks[at/Block:(next-1)/Block+1], true)})
			at = next
		}
		p := &pattern{allocated: func(b int64) bool { return blocks[b] }, runsMax: rng.IntN(3)}
		if got := walk(t, p, off, length, grain); !slices.Equal(got, want) {
			t.Fatalf("%d bytes at %d in grains of %d: %v, want %v", length, off, grain, got, want)
		}
	}
}

// TestWalkAsksOnce: no pattern of holes costs more than a request for each chunk.
func TestWalkAsksOnce(t *testing.T) {
	const length, grain = 15 * allocationStep, 64 << 10
	for name, c := range map[string]struct {
		allocated      func(int64) bool
		runs, requests int64
	}{
		"empty":       {func(int64) bool { return false }, 1, 4},
		"full":        {func(int64) bool { return true }, 1, 4},
		"small holes": {func(b int64) bool { return b%16 != 8 }, 1, 15},
		"small data":  {func(b int64) bool { return b%32 == 3 }, length / grain, 15},
	} {
		p := &pattern{allocated: c.allocated}
		if runs := int64(len(walk(t, p, 0, length, grain))); runs != c.runs || p.requests != c.requests || p.bytes != length {
			t.Errorf("%s: %d runs from %d requests for %d bytes", name, runs, p.requests, p.bytes)
		}
	}
}
