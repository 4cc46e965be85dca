package extent

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
)

// history returns a leaf followed by n deltas, and the leaf that they amount to.
func history(rng *rand.Rand, n int) (values [][]byte, want []byte) {
	l := &Leaf{Born: rng.Uint64N(3), Written: 1 + rng.Uint64N(1<<40)}
	dated := rng.IntN(2) == 0
	scramble := func(changes int) {
		for range changes {
			i := rng.Uint32N(LeafBlocks)
			switch rng.IntN(4) {
			case 0:
				l.Set(i, Entry{})
				l.Zeroed |= rng.Uint64N(2) << i
			case 1: // part of a run
				l.Set(i, Entry{Addr: Addr(100 + i), CRC: rng.Uint32()})
			default:
				l.Set(i, Entry{Addr: Addr(1 + rng.Uint64N(1<<rng.IntN(51))), CRC: rng.Uint32()})
			}
			if l.Addr[i] != 0 && dated {
				l.Written += rng.Uint64N(2) << rng.IntN(34)
				l.SetDate(i, l.Written)
			}
		}
	}
	l.Undated = l.Written
	scramble(rng.IntN(200))
	l.Shared = l.Allocated & rng.Uint64() * rng.Uint64N(2)
	values = append(values, l.AppendTo(nil))
	for range n {
		l.Clean = ^uint64(0)
		scramble(rng.IntN(20))
		values = append(values, l.AppendDelta(nil))
	}
	return values, l.AppendTo(nil)
}

// foldAtRandom folds adjacent values in random groups and directions, as compactions do, until one is left.
func foldAtRandom(rng *rand.Rand, values [][]byte) []byte {
	var f Fold
	for len(values) > 1 {
		from := rng.IntN(len(values))
		to := from + 1 + rng.IntN(len(values)-from)
		f.Reset()
		if rng.IntN(2) == 0 {
			for _, v := range values[from:to] {
				f.AddNewer(v)
			}
		} else {
			for _, v := range slices.Backward(values[from:to]) {
				f.AddOlder(v)
			}
		}
		values = slices.Replace(values, from, to, bytes.Clone(f.Result()))
	}
	return values[0]
}

func TestFold(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		values, want := history(rng, 1+rng.IntN(8))
		if got := foldAtRandom(rng, values); !bytes.Equal(got, want) {
			t.Fatalf("got %x, want %x", got, want)
		}
	}
}

// TestFoldKeepsDamage: no valid leaf results from a missing leaf, or from a value that is cut inside a block.
func TestFoldKeepsDamage(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 3))
	l := Leaf{Clean: ^uint64(0)}
	l.Set(5, Entry{Addr: 1 << 30, CRC: 7})
	delta := l.AppendDelta(nil)
	leaf := l.AppendTo(nil)
	cases := [][][]byte{
		{delta, delta},
		{leaf, {deltaVersion, 3 * LeafBlocks}, delta},
		{leaf, {deltaVersion, deltaAllocated, 0, 1, 2, 3, 4}, delta},
	}
	for n := range len(leaf) {
		cases = append(cases, [][]byte{leaf[:n], delta, delta})
	}
	for n := 2; n < len(delta); n++ {
		cases = append(cases, [][]byte{leaf, delta, delta[:n], delta})
	}
	for _, values := range cases {
		for range 10 {
			if err := new(Leaf).Parse(foldAtRandom(rng, slices.Clone(values))); !errors.As(err, new(*CorruptError)) {
				t.Fatalf("%x: %v", values, err)
			}
		}
	}
}

// TestDeltaEncoding pins the format.
func TestDeltaEncoding(t *testing.T) {
	l := Leaf{Clean: ^uint64(0)}
	l.Set(1, Entry{})
	l.Set(2, Entry{})
	l.Zeroed = 1 << 2
	l.Set(63, Entry{Addr: 300, CRC: 0x04030201})
	if got, want := l.AppendDelta(nil), []byte{0x81, 0x01, 0x42, 0xbf, 0xac, 0x02, 1, 2, 3, 4}; !bytes.Equal(got, want) {
		t.Errorf("got %x, want %x", got, want)
	}
}
