package blockstore

import (
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// moveSome moves some blocks of each version of a chunk, and repairs inherited blocks of its content. It returns how many
// blocks with data it has moved.
func moveSome(c *Copyset, ch layout.ChunkID, rng *rand.Rand) (moved int, err error) {
	h := c.History()
	data := make([]byte, layout.BlockSize)
	zeroes := make([]byte, layout.BlockSize)
	for range 8 {
		block := rng.Uint32N(modelBlocks)
		off := block * layout.BlockSize
		for _, n := range h.Of(ch.Volume) {
			if _, err := h.Read(n, ch, off, data, nil); err != nil {
				return 0, err
			}
			if err := h.Move(n, ch, off, data); err != nil {
				return 0, err
			}
			if string(data) != string(zeroes) {
				moved++
			}
		}
		if inherited, _ := h.Inherits(ch, block); inherited {
			_, err := c.Read(ch, off, data, nil)
			if err = errors.Join(err, c.Repair(ch, off, data)); err != nil {
				return 0, err
			}
			moved++
		}
	}
	return moved, nil
}

// TestMoveKeepsContentAndSpace: moves between clones, rollbacks, sweeps and restarts change no content and no digest, and
// lose no space.
func TestMoveKeepsContentAndSpace(t *testing.T) {
	testenv.Slow(t)
	moved := 0
	seeds := 4
	steps := simScaled(200, 80)
	if testenv.Race { // make test has them all
		seeds = 1
	}
	for seed := range uint64(seeds) {
		rng := rand.New(rand.NewPCG(seed, 3))
		d := newDisk(t)
		m := newModel()
		twin := newModel()
		s := d.open(t)
		c, unmoved := create(t, s, 1), create(t, newDisk(t).open(t), 1)
		must := func(errs ...error) {
			t.Helper()
			if err := errors.Join(errs...); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		for step := range steps {
			ch := layout.ChunkID{Volume: layout.VolumeID(rng.IntN(modelVolumes)), Index: rng.Uint32N(modelChunks)}
			roll := rng.Uint64()
			must(m.act(c, ch, roll), twin.act(unmoved, ch, roll))
			n, err := moveSome(c, ch, rng)
			moved += n
			must(err, c.History().Sweep(ch.Volume, rng.IntN(3)))
			if step%20 == 19 {
				must(m.checkReads(c))
				mustCommit(t, s, c.Freeze(nil))
				must(s.Close())
				s = d.open(t)
				c, err = s.Copyset(1)
				must(err)
				m.dropAgain(c)
				must(m.checkReads(c))
			}
		}
		_, err := moveSome(c, layout.ChunkID{Volume: 1}, rng)
		must(err)
		if sumsOf(t, c, m) != sumsOf(t, unmoved, twin) {
			t.Errorf("seed %d: a replica that has moved blocks has another digest", seed)
		}
		for v := range layout.VolumeID(modelVolumes) {
			must(sweepAll(c, v))
		}
		mustCommit(t, s, c.Freeze(nil))
		used := int64(layout.BlockSize)
		for _, space := range s.Space().Volumes {
			used += space.Content + space.Versions
		}
		if got := s.Usage().Used; got != used {
			t.Errorf("seed %d: %d bytes in use, want %d", seed, got, used)
		}
	}
	if moved < seeds*steps/8 {
		t.Errorf("only %d blocks were moved", moved)
	}
}

// TestMoveChecksData: a copy that does not match the checksum is refused.
func TestMoveChecksData(t *testing.T) {
	c, data := cloneOf(t, newDisk(t).open(t))
	if err := c.History().Move(1, golden, 0, data[layout.BlockSize:][:layout.BlockSize]); !errors.As(err, new(*ChecksumError)) {
		t.Errorf("another block: %v", err)
	}
	mustRead(t, c, cloned, 0, data)
}
