package blockstore

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// take notes a version.
func (m *model) take(v layout.VolumeID, n uint64) {
	m.versions[modelVersion{v, n}] = maps.Clone(m.chunks)
	m.last[v] = n
	if b, ok := m.bases[modelVersion{v, 0}]; ok {
		m.bases[modelVersion{v, n}] = b
	}
}

func (m *model) drop(v layout.VolumeID, n uint64) {
	delete(m.versions, modelVersion{v, n})
	delete(m.bases, modelVersion{v, n})
}

// swept forgets the contents that rebases of a volume have ended.
func (m *model) swept(v layout.VolumeID) {
	for x := range m.ended {
		if x.volume == v {
			delete(m.ended, x)
			delete(m.versions, x)
		}
	}
}

// dropAgain drops the ended versions, as the owner does after a restart or an image.
func (m *model) dropAgain(c *Copyset) {
	for x := range m.ended {
		_ = c.History().Drop(x.volume, x.n) // mostly it is dropped
	}
}

// free returns the versions of a volume that are no base.
func (m *model) free(v layout.VolumeID) []uint64 {
	numbers, _ := m.numbers(v)
	bases := slices.Collect(maps.Values(m.bases))
	return slices.DeleteFunc(numbers, func(n uint64) bool { return slices.Contains(bases, modelVersion{v, n}) })
}

// lends tells whether another volume inherits from this one.
func (m *model) lends(v layout.VolumeID) bool {
	for x, b := range m.bases {
		if b.volume == v && x.volume != v {
			return true
		}
	}
	return false
}

// rebase gives a volume the content of a version, or none.
func (m *model) rebase(c *Copyset, v layout.VolumeID, base modelVersion) error {
	n := max(m.last[v], base.n) + 1
	m.versions[modelVersion{v, n}] = maps.Clone(m.chunks)
	m.ended[modelVersion{v, n}] = true
	m.last[v] = n
	for i := range uint32(modelChunks) {
		next := *m.versions[base].of(layout.ChunkID{Volume: base.volume, Index: i})
		for b, wrote := range next.wrote {
			next.inherited[b] = wrote != 0
		}
		m.chunks[layout.ChunkID{Volume: v, Index: i}] = &next
	}
	m.bases[modelVersion{v, 0}] = base
	if base.n == 0 {
		delete(m.bases, modelVersion{v, 0})
	}
	return c.History().Rebase(v, n, layout.Base{Volume: base.volume, Version: base.n})
}

func (m *model) fill(c *Copyset, ch layout.ChunkID, first, n int) error {
	m.change(ch, func(c *modelChunkData) {
		for b := first; b < first+n; b++ {
			if c.inherited[b] {
				c.wrote[b] = modelWrites.Add(1)
				c.inherited[b] = false
			}
		}
	})
	return c.History().Fill(ch, uint32(first*layout.BlockSize), uint32(n*layout.BlockSize))
}

// inherit clones a version into the chunk's volume or rolls it back, or fills a part of the chunk, or flattens the volume.
func (m *model) inherit(c *Copyset, ch layout.ChunkID, rng *rand.Rand) (err error) {
	m.dropAgain(c)
	switch k := rng.IntN(8); {
	case k < 5:
		base := modelVersion{volume: layout.VolumeID(rng.IntN(modelVolumes))}
		if numbers, _ := m.numbers(base.volume); len(numbers) > 0 {
			base.n = numbers[rng.IntN(len(numbers))]
		} else if k > 0 {
			return nil
		}
		return m.rebase(c, ch.Volume, base)
	case k < 7:
		first := rng.IntN(modelBlocks)
		return m.fill(c, ch, first, 1+rng.IntN(modelBlocks-first))
	}
	for ch.Index = range uint32(modelChunks) {
		err = errors.Join(err, m.fill(c, ch, 0, modelBlocks))
	}
	c.History().Detach(ch.Volume)
	delete(m.bases, modelVersion{ch.Volume, 0})
	return err
}

// TestBasesInSteps: clones, rollbacks and flattens come between writes, the steps of sweeps, gathering and restarts. A replica that
// sweeps at once has the same digest. The scrub reads each block once, and in the end no space is lost.
func TestBasesInSteps(t *testing.T) {
	for seed := range uint64(scaled(8, 1)) {
		rng := rand.New(rand.NewPCG(seed, 1))
		d := newDisk(t)
		m := newModel()
		twin := newModel()
		s := d.open(t)
		c, quick := create(t, s, 1), create(t, newDisk(t).open(t), 1)
		must := func(errs ...error) {
			t.Helper()
			if err := errors.Join(errs...); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		for step := range scaled(250, 100) {
			ch := layout.ChunkID{Volume: layout.VolumeID(rng.IntN(modelVolumes)), Index: rng.Uint32N(modelChunks)}
			roll := rng.Uint64()
			must(m.act(c, ch, roll), twin.act(quick, ch, roll), sweepAll(quick, ch.Volume))
			switch k := rng.IntN(20); {
			case k < 4:
				must(c.History().Sweep(ch.Volume, 1+rng.IntN(8)), listSome(c, rng))
			case k < 5:
				mustCommit(t, s, c.Freeze(nil))
				must(checkLists(c))
				gatherAll(t, c, ch)
			case k < 6:
				mustCommit(t, s, c.Freeze(nil))
				if rng.IntN(3) == 0 {
					useWithEarlierRelease(t, s)
				}
				must(s.Close())
				s = d.open(t)
				var err error
				c, err = s.Copyset(1)
				must(err)
				m.dropAgain(c)
			}
			if step%10 == 0 {
				must(m.checkReads(c))
				if a, b := sumsOf(t, c, m), sumsOf(t, quick, m); a != b {
					t.Fatalf("seed %d, step %d: a replica that has swept has other sums", seed, step)
				}
			}
		}
		for v := range layout.VolumeID(modelVolumes) {
			must(sweepAll(c, v))
			m.swept(v)
		}
		must(m.check(c))
		mustCommit(t, s, c.Freeze(nil))
		used := int64(layout.BlockSize)
		for _, space := range s.Space().Volumes {
			used += space.Content + space.Versions
		}
		if got := s.Usage().Used; got != used {
			t.Errorf("seed %d: %d bytes in use, want %d", seed, got, used)
		}
	}
}

// act does the operation that roll stands for. Dropped versions count as ended until they are swept.
func (m *model) act(c *Copyset, ch layout.ChunkID, roll uint64) error {
	rng := rand.New(rand.NewPCG(roll, 2))
	v := ch.Volume
	first := rng.IntN(modelBlocks)
	off := first * layout.BlockSize
	n := (1 + rng.IntN(min(modelBlocks-first, 1+rng.IntN(150)))) * layout.BlockSize
	switch k, free := rng.IntN(20), m.free(v); {
	case k < 7:
		p := pattern(roll, min(n, 4*layout.BlockSize<<rng.IntN(5)))
		m.write(ch, off, p)
		return c.Write(ch, uint32(off), p, nil)
	case k < 10:
		m.unmap(ch, off, n, false)
		return c.Discard(ch, uint32(off), uint32(n))
	case k < 14 && len(free) < 3:
		m.take(v, m.last[v]+1)
		return c.History().Take(v, m.last[v])
	case k < 16 && len(free) > 0:
		x := modelVersion{v, free[rng.IntN(len(free))]}
		m.ended[x] = true
		delete(m.bases, x)
		return c.History().Drop(v, x.n)
	}
	return m.inherit(c, ch, rng)
}

// checkReads compares all contents and versions with the model, but not their space.
func (m *model) checkReads(c *Copyset) (err error) {
	for v := range layout.VolumeID(modelVolumes) {
		for i := range uint32(modelChunks) {
			_, wrong := m.chunks.check(c, layout.ChunkID{Volume: v, Index: i})
			err = errors.Join(err, wrong)
		}
		err = errors.Join(err, m.checkContents(c, v), m.checkCompared(c, v))
	}
	return err
}

// sumsOf returns all that a digest is made of.
func sumsOf(t *testing.T, c *Copyset, m *model) string {
	t.Helper()
	im, err := c.Image(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer im.Close()
	var text []byte
	for run, err := im.NextSums(); err == nil; run, err = im.NextSums() {
		text = fmt.Append(text, run)
	}
	versions := map[layout.VolumeID][]uint64{}
	for v := range layout.VolumeID(modelVolumes) {
		versions[v], _ = m.numbers(v)
	}
	if err := im.Differences(versions, func(d Difference) bool { text = fmt.Append(text, d); return true }); err != nil {
		t.Fatal(err)
	}
	return string(text)
}

var golden, cloned = layout.ChunkID{Volume: 1}, layout.ChunkID{Volume: 2}

const leafBytes = 256 << 10

// cloneOf returns a copyset in which volume 2 is a clone of version 1 of volume 1, which has one full leaf.
func cloneOf(t *testing.T, s *Store) (*Copyset, []byte) {
	t.Helper()
	c := create(t, s, 1)
	data := pattern(1, leafBytes)
	mustWrite(t, c, golden, 0, data)
	if err := errors.Join(c.History().Take(1, 1), c.History().Rebase(2, 2, layout.Base{Volume: 1, Version: 1}), sweepAll(c, 2)); err != nil {
		t.Fatal(err)
	}
	return c, data
}

// TestZeroedLeafStays: a leaf whose blocks are all discarded has no blocks. Each case passes one place that could take it for a missing
// leaf, which would bring the data of the base back.
func TestZeroedLeafStays(t *testing.T) {
	zeroes := make([]byte, leafBytes)
	version := func(t *testing.T, c *Copyset) {
		got := make([]byte, leafBytes)
		if _, err := c.History().Read(3, cloned, 0, got, nil); err != nil || !slices.Equal(got, zeroes) {
			t.Errorf("the version has the data of the base: %v", err)
		}
	}
	for name, check := range map[string]func(*testing.T, *testDisk, *Store, *Copyset){
		"in memory": func(t *testing.T, _ *testDisk, _ *Store, c *Copyset) { mustRead(t, c, cloned, 0, zeroes) },
		"checkpoint and restart": func(t *testing.T, d *testDisk, s *Store, c *Copyset) {
			mustCommit(t, s, c.Freeze(nil))
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			c, err := d.open(t).Copyset(1)
			if err != nil {
				t.Fatal(err)
			}
			mustRead(t, c, cloned, 0, zeroes)
		},
		"view of a version": func(t *testing.T, _ *testDisk, _ *Store, c *Copyset) { version(t, c) },
		"set aside for a version": func(t *testing.T, _ *testDisk, _ *Store, c *Copyset) {
			mustWrite(t, c, cloned, 0, pattern(2, leafBytes))
			version(t, c)
		},
		"base of a clone": func(t *testing.T, _ *testDisk, _ *Store, c *Copyset) {
			if err := c.History().Rebase(3, 4, layout.Base{Volume: 2, Version: 3}); err != nil {
				t.Fatal(err)
			}
			mustRead(t, c, layout.ChunkID{Volume: 3}, 0, zeroes)
		},
		"image": func(t *testing.T, _ *testDisk, _ *Store, c *Copyset) {
			im, err := c.Image(nil)
			if err != nil {
				t.Fatal(err)
			}
			defer im.Close()
			in, err := newDisk(t).open(t).NewInstaller(1)
			if err == nil {
				_, err = im.WriteTo(in)
			}
			if err == nil {
				c, err = in.Finish()
			}
			if err != nil {
				t.Fatal(err)
			}
			mustRead(t, c, cloned, 0, zeroes)
		},
		"diff": func(t *testing.T, _ *testDisk, _ *Store, c *Copyset) {
			if got, err := diffBlocks(c, 2, 0, 3); err != nil || len(got) > 0 {
				t.Errorf("%d blocks have data, %v", len(got), err)
			}
		},
		"digest": func(t *testing.T, _ *testDisk, _ *Store, c *Copyset) {
			if other, _ := cloneOf(t, newDisk(t).open(t)); sumsOf(t, c, newModel()) == sumsOf(t, other, newModel()) {
				t.Error("a replica without the leaf has the same sums")
			}
		},
		"fill": func(t *testing.T, _ *testDisk, _ *Store, c *Copyset) {
			if err := c.History().Fill(cloned, 0, leafBytes); err != nil {
				t.Fatal(err)
			}
			mustRead(t, c, cloned, 0, zeroes)
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDisk(t)
			s := d.open(t)
			c, _ := cloneOf(t, s)
			if err := errors.Join(c.Discard(cloned, 0, 16*leafBytes), c.History().Take(2, 3)); err != nil {
				t.Fatal(err)
			}
			check(t, d, s, c)
		})
	}
}

// TestInheritedIsScrubbedAndRepaired: the scrub finds a block that a rollback has left in a leaf of the head. A repair through the clone gives
// the clone no block of its own, which the other replicas would not have.
func TestInheritedIsScrubbedAndRepaired(t *testing.T) {
	s := newDisk(t).open(t)
	c, data := cloneOf(t, s)
	if err := c.History().Rebase(1, 5, layout.Base{Volume: 1, Version: 1}); err != nil {
		t.Fatal(err)
	}
	mustCommit(t, s, c.Freeze(nil))
	first, _ := c.content.Versions(1)
	ents := lookup(t, c, cloned)
	if err := s.file.Write(ents, pattern(9, layout.BlockSize)); err != nil {
		t.Fatal(err)
	}
	v, _, err := c.VerifyVersions(VersionLeaf{})
	if err != nil || len(v.Damaged) != 1 || v.Damaged[0].Version != first.Newest() {
		t.Fatalf("%+v, %v", v, err)
	}
	if _, err := c.Read(cloned, 0, make([]byte, layout.BlockSize), nil); !errors.As(err, new(*ChecksumError)) {
		t.Fatalf("the damage is read: %v", err)
	}
	if err := c.Repair(cloned, 0, data[:layout.BlockSize]); err != nil || len(c.Usage()) > 0 {
		t.Errorf("%v, usage %v", err, c.Usage())
	}
	mustRead(t, c, cloned, 0, data)
	mustRead(t, c, golden, 0, data)
}

// lookup returns the address of the first block of a chunk.
func lookup(t *testing.T, c *Copyset, ch layout.ChunkID) Addr {
	t.Helper()
	var e [1]extent.Entry
	slot, err := c.content.Lookup(ch, 0, e[:])
	if err != nil {
		t.Fatal(err)
	}
	c.content.Unpin(slot)
	return e[0].Addr
}

// TestClonesAreReadWhileBasesMove: readers of a clone meet a small cache, gathering, sweeps and checkpoints.
func TestClonesAreReadWhileBasesMove(t *testing.T) {
	d := newDisk(t)
	d.opts.CacheSize = 1
	s := d.open(t)
	leaves := scaled(24, 12) // more than the cache holds
	c := create(t, s, 1)
	data := pattern(1, leaves*leafBytes)
	for _, b := range rand.New(rand.NewPCG(1, 1)).Perm(len(data) / layout.BlockSize) {
		mustWrite(t, c, golden, uint32(b*layout.BlockSize), data[b*layout.BlockSize:][:layout.BlockSize])
	}
	if err := errors.Join(c.History().Take(1, 1), c.History().Rebase(2, 2, layout.Base{Volume: 1, Version: 1})); err != nil {
		t.Fatal(err)
	}
	var stop atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop.Store(true)
	for range 2 {
		wg.Go(func() {
			for got := make([]byte, 2*leafBytes); !stop.Load(); {
				at := rand.IntN(leaves-1) * leafBytes
				if _, err := c.Read(cloned, uint32(at), got, nil); err != nil || !slices.Equal(got, data[at:][:len(got)]) {
					t.Errorf("wrong bytes at %d: %v", at, err)
					return
				}
			}
		})
	}
	for n := range uint64(leaves) {
		mustCommit(t, s, c.Freeze(nil))
		gatherAll(t, c, golden)
		mustWrite(t, c, golden, uint32(n*leafBytes), pattern(n, leafBytes/2))
		if err := errors.Join(c.History().Take(1, 10+n), deleteVersion(c, 1, 10+n), c.History().Fill(cloned, uint32(n*leafBytes), 8<<10)); err != nil {
			t.Fatal(err)
		}
	}
}
