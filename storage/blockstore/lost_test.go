package blockstore

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The volumes of a lossModel have two chunks of two leaves. A loss ends within the second chunk.
const (
	lossChunkBlocks = 128
	lossBlocks      = 2 * lossChunkBlocks
	lossEnd         = lossChunkBlocks + 70
	// isLost is the value of a lost block. Any other block is filled with its value.
	isLost = 255
)

var lossMap = &layout.Map{Size: lossEnd * layout.BlockSize, ChunkSize: lossChunkBlocks * layout.BlockSize, StripeUnit: lossChunkBlocks * layout.BlockSize, StripeCount: 1}

// lossModel has the value of each block in each version. Version 0 is the current content.
type lossModel struct {
	c      *Copyset
	rng    *rand.Rand
	blocks map[layout.Base][lossBlocks]byte
	bases  map[layout.Base]layout.Base
	last   uint64
}

func allLost() (blocks [lossBlocks]byte) {
	copy(blocks[:], bytes.Repeat([]byte{isLost}, lossEnd))
	return blocks
}

func lossPlace(v layout.VolumeID, block int) (layout.ChunkID, uint32) {
	return layout.ChunkID{Volume: v, Index: uint32(block / lossChunkBlocks)}, uint32(block % lossChunkBlocks * layout.BlockSize)
}

func (m *lossModel) versions() []layout.Base {
	all := slices.SortedFunc(maps.Keys(m.blocks), func(a, b layout.Base) int { return int(a.Version) - int(b.Version) })
	return slices.DeleteFunc(all, func(b layout.Base) bool { return !b.Is() })
}

// change writes or discards some blocks, or part of one.
func (m *lossModel) change(now layout.Base) (err error) {
	blocks, first, value := m.blocks[now], m.rng.IntN(lossBlocks), byte(1+m.rng.IntN(200))
	n := 1 + m.rng.IntN(min(80, lossChunkBlocks-first%lossChunkBlocks))
	ch, off := lossPlace(now.Volume, first)
	switch m.rng.IntN(3) {
	case 0:
		err = m.c.Write(ch, off, bytes.Repeat([]byte{value}, n*layout.BlockSize), nil)
	case 1:
		value = 0
		err = m.c.Discard(ch, off, uint32(n*layout.BlockSize))
	default:
		if blocks[first] != isLost {
			return m.c.Write(ch, off+512, bytes.Repeat([]byte{blocks[first]}, 512), nil)
		}
		size := n*layout.BlockSize - 512
		if a, b := m.c.Write(ch, off+512, make([]byte, size), nil), m.c.WriteZeroes(ch, off+512, uint32(size)); !errors.Is(a, ErrLost) || !errors.Is(b, ErrLost) {
			return fmt.Errorf("partial writes to a lost block: %w, %w", a, b)
		}
		return m.c.Discard(ch, off, 512)
	}
	copy(blocks[first:], bytes.Repeat([]byte{value}, n))
	m.blocks[now] = blocks
	return err
}

// flatten fills only what Diff reports as not lost, as the metaserver does.
func (m *lossModel) flatten(now layout.Base) error {
	h := m.c.History()
	base := m.bases[now]
	if !base.Is() {
		return nil
	}
	changes, _, err := h.Diff(0, base.Version, layout.ChunkID{Volume: base.Volume}, 2)
	for _, c := range changes {
		if !c.Lost {
			err = errors.Join(err, h.Fill(layout.ChunkID{Volume: now.Volume, Index: c.Chunk}, c.Offset, c.Length))
		}
	}
	h.Detach(now.Volume)
	delete(m.bases, now)
	return err
}

func (m *lossModel) step() error {
	now := layout.Base{Volume: layout.VolumeID(1 + m.rng.IntN(2))}
	h := m.c.History()
	versions := m.versions()
	var some layout.Base
	if len(versions) > 0 {
		some = versions[m.rng.IntN(len(versions))]
	}
	m.last++
	switch k, next := m.rng.IntN(20), (layout.Base{Volume: now.Volume, Version: m.last}); {
	case k < 1:
		m.blocks[now] = allLost()
		m.bases[now] = layout.Base{}
		return errors.Join(h.Rebase(now.Volume, m.last, layout.LostBase(lossMap)), sweepAll(m.c, now.Volume))
	case k < 2 && len(versions) < 6:
		m.blocks[next] = allLost()
		return h.TakeLost(now.Volume, m.last, layout.LostVersionBase(lossMap))
	case k < 5 && len(versions) < 6:
		m.blocks[next], m.bases[next] = m.blocks[now], m.bases[now]
		return h.Take(now.Volume, m.last)
	case k < 7 && some.Is():
		m.blocks[now] = m.blocks[some]
		m.bases[now] = some
		return errors.Join(h.Rebase(now.Volume, m.last, some), sweepAll(m.c, now.Volume))
	case k < 9:
		return m.flatten(now)
	case k < 12 && some.Is() && !slices.Contains(slices.Collect(maps.Values(m.bases)), some):
		delete(m.blocks, some)
		delete(m.bases, some)
		return deleteVersion(m.c, some.Volume, some.Version)
	}
	return m.change(now)
}

// checkIntact: Comparison.Intact omits only blocks that are lost in both versions.
func (m *lossModel) checkIntact(to layout.Base) error {
	for _, from := range m.versions() {
		if from.Volume != to.Volume || !to.Is() {
			continue
		}
		var found [2]map[[2]uint32]bool
		for i := range found {
			var err error
			found[i], err = changedBlocks(to.Volume, func(first layout.ChunkID, least uint32) ([]Change, uint32, error) {
				return m.c.History().Compare(Comparison{From: from.Version, To: to.Version, First: first, Least: least, End: NoChunk, Intact: i == 1})
			})
			if err != nil {
				return err
			}
			for block, value := range m.blocks[to] {
				if ch, off := lossPlace(to.Volume, block); value == isLost && m.blocks[from][block] == isLost {
					delete(found[i], [2]uint32{ch.Index, off / layout.BlockSize})
				}
			}
		}
		if !maps.Equal(found[0], found[1]) {
			return fmt.Errorf("from the intact version %v to %v: %v differ, want %v", from, to, found[1], found[0])
		}
	}
	return nil
}

// check compares every reader of a version with the model.
func (m *lossModel) check(of layout.Base) error {
	h := m.c.History()
	want := m.blocks[of]
	buf := make([]byte, layout.BlockSize)
	lost, _, err := h.Lost(of.Version, layout.ChunkID{Volume: of.Volume})
	same, _, errDiff := h.Diff(of.Version, of.Version, layout.ChunkID{Volume: of.Volume}, 2)
	if err != nil || errDiff != nil || of.Is() && !slices.Equal(same, lost) {
		return fmt.Errorf("%v: lost %v, differs from itself in %v: %w", of, lost, same, errors.Join(err, errDiff))
	}
	if err := m.checkIntact(of); err != nil {
		return err
	}
	for block, value := range want {
		ch, off := lossPlace(of.Volume, block)
		if of.Is() {
			_, err = h.Read(of.Version, ch, off, buf, nil)
		} else if found, _ := m.c.FindChunks(ch, 1); value != 0 && !found[0] {
			return fmt.Errorf("chunk %v is not found", ch)
		} else if runs, _ := m.c.Allocated(ch, off, layout.BlockSize, nil); value != 0 && !runs[0].Allocated {
			return fmt.Errorf("%v: block %d with %d is not allocated", of, block, value)
		} else {
			_, err = m.c.Read(ch, off, buf, nil)
		}
		listed := slices.ContainsFunc(lost, func(c Change) bool { return c.Chunk == ch.Index && c.Offset <= off && off < c.Offset+c.Length })
		if listed != (value == isLost) || listed != errors.Is(err, ErrLost) || !listed && (err != nil || buf[0] != value || buf[4095] != value) {
			return fmt.Errorf("%v: block %d is %d, want %d; listed as lost: %v: %w", of, block, buf[0], value, listed, err)
		}
	}
	return nil
}

// TestLostBlocks: a lost block is unreadable until it is replaced as a whole, through versions, clones, flattens, restarts
// and images. No other block is affected, and no space remains in the end.
func TestLostBlocks(t *testing.T) {
	for seed := range uint64(scaled(12, 2)) {
		d := newDisk(t)
		s := d.open(t)
		m := &lossModel{c: create(t, s, 1), rng: rand.New(rand.NewPCG(seed, 3)), blocks: map[layout.Base][lossBlocks]byte{}, bases: map[layout.Base]layout.Base{}}
		for step := range 150 {
			err := m.step()
			switch m.rng.IntN(30) {
			case 0:
				mustCommit(t, s, m.c.Freeze(nil))
				err = errors.Join(err, s.Close())
				s = d.open(t)
				m.c, _ = s.Copyset(1)
			case 1:
				image := imageOf(t, m.c, nil)
				d = newDisk(t)
				s = d.open(t)
				in, _ := s.NewInstaller(1)
				_, errWrite := in.Write(image)
				c, errFinish := in.Finish()
				m.c = c
				err = errors.Join(err, errWrite, errFinish)
			}
			for of := range m.blocks {
				if err == nil && step%scaled(3, 10) == 0 {
					err = m.check(of)
				}
			}
			if err != nil {
				t.Fatalf("seed %d, step %d: %v", seed, step, err)
			}
		}
		if err := errors.Join(m.c.DeleteVolume(1), m.c.DeleteVolume(2)); err != nil || len(s.Space().Volumes)+len(m.c.History().Kept()) > 0 {
			t.Errorf("seed %d: %v remains: %v", seed, s.Space().Volumes, err)
		}
	}
}

// TestLostInSteps: the steps over a large loss cover each block once.
func TestLostInSteps(t *testing.T) {
	c := create(t, newDisk(t).open(t), 1)
	m := &layout.Map{Size: 600<<30 + layout.BlockSize, ChunkSize: 16 << 20, StripeUnit: 64 << 10, StripeCount: 4}
	if err := c.History().Rebase(1, 1, layout.LostBase(m)); err != nil {
		t.Fatal(err)
	}
	mustWrite(t, c, layout.ChunkID{Volume: 1, Index: 1500}, 8192, pattern(1, layout.BlockSize))
	var bytes, steps int64
	for at := uint32(0); at != NoChunk; steps++ {
		lost, next, err := c.History().Lost(0, layout.ChunkID{Volume: 1, Index: at})
		if err != nil || next <= at {
			t.Fatalf("chunk %d follows %d: %v", next, at, err)
		}
		for _, run := range lost {
			bytes += int64(run.Length)
		}
		at = next
	}
	if bytes != 600<<30 || steps < 3 {
		t.Errorf("%d bytes in %d steps", bytes, steps)
	}
}
