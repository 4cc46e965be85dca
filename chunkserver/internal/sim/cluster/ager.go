package cluster

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// ballastVolume fills the disks, agedVolume is the volume of an Ager, and its clones follow that.
	ballastVolume, agedVolume = layout.VolumeID(1999), layout.VolumeID(2000)
	// The Ager uses agedBlocks blocks from agedFirst on: half of the first MiB of its chunk, and half of the second.
	agedFirst, agedBlocks = 128, 256
	// loadBlocks is the size of the first writes, and loggedBlocks the smallest size at which the log holds the blocks.
	loadBlocks, loggedBlocks = 32, 16
	// A burst has burstWrites overwrites, most of which have up to shortBlocks blocks.
	burstWrites, shortBlocks = 24, 6
	// agerRounds is the number of its rounds that a run waits for.
	agerRounds = 2
	// agerRest is the longest pause after a burst, and agerGather that between two attempts to defragment its chunk.
	agerRest, agerGather = 1500 * time.Millisecond, 100 * time.Millisecond
	// A disk of Plan.Ballast has fullBytes for data beside its reserve, and logBytes for its raft log. The ballast and the Ager
	// fill fullPercent of the first.
	fullBytes, logBytes      = 48 << 20, 8 * segmentSize
	fullPercent              = 95
	ballastMiB, blocksPerMiB = 45, 256
)

// WithAging adds an Ager to a plan with catch-ups. If full is set, the second copyset fills the disks.
func (p *Plan) WithAging(full bool) {
	p.Cure()
	p.Aging = true
	if !full {
		return
	}
	p.Ballast = true
	p.Nodes = 3
	p.Copysets = 2
	p.Moves = false
	p.Upgrading = false
	p.Sizes = slices.Repeat([]int64{fullBytes + logBytes + reserve}, p.Nodes)
}

// Ager overwrites a volume in the first copyset in bursts of short writes, and has it defragmented. Blocks return to their gaps
// while it has no snapshot and no clone. Otherwise these occupy the gaps, which leads to rewrites. It knows the content of all
// three, and checks a replica after each exchange of blocks.
type Ager struct {
	volumeHost
	// now is the volume's content, and kept that of the last snapshot.
	now, kept []byte
	// snapshot is the number of the snapshot, and clone its clone. They are 0 from the beginning of their deletion.
	snapshot uint64
	clone    layout.VolumeID
	rounds   uint64
	done     bool

	ballast       volumeHost
	ballastWrites uint32
}

// StartAger writes the volume of an Ager and the ballast, and then starts the Ager, which stops when the faults end.
func (cl *Cluster) StartAger(limit time.Duration) {
	a := &Ager{volumeHost: newVolumeHost(cl, 0, agedVolume), now: make([]byte, agedBlocks*layout.BlockSize)}
	a.ballast = newVolumeHost(cl, 1, ballastVolume)
	loaded := false
	cl.Spawn(nil, "ager", func() {
		a.load()
		loaded = true
		for ; !cl.Quiet; a.rounds++ {
			a.round(a.rounds + 1)
		}
		a.done = true
	})
	if !cl.Until(cl.Now+limit, func() bool { return loaded }) {
		cl.Find("the first writes have not ended within %v", limit)
	}
	cl.Ager = a
	cl.Spawn(nil, "compactor", func() { cl.Background(agerGather, taskGather, a.gather) })
}

// Enough reports whether the Ager has made the rounds that a run waits for. It is true for nil.
func (a *Ager) Enough() bool { return a == nil || a.rounds >= agerRounds }

// Done reports whether the Ager has stopped. It is true for nil.
func (a *Ager) Done() bool { return a == nil || a.done }

func (a *Ager) load() {
	for first := 0; first < agedBlocks; first += loadBlocks {
		a.write(first, loadBlocks)
	}
	for range ballastMiB {
		a.writeBallast(blocksPerMiB)
	}
}

// writeBallast writes the next MiB of the ballast, so many blocks at a time. An overwrite may fill gaps, and leaves an empty area
// for rewrites.
func (a *Ager) writeBallast(blocks int) {
	if !a.cl.Plan.Ballast {
		return
	}
	first := a.ballastWrites % ballastMiB * blocksPerMiB
	for done := 0; done < blocksPerMiB; done += blocks {
		a.must(a.ballast.writeBlocks(first+uint32(done), a.newData(blocks)))
	}
	a.ballastWrites++
}

// round takes snapshot n and clones it, and deletes first the snapshot and then the clone, with bursts in between.
func (a *Ager) round(n uint64) {
	a.burst()
	a.burst()

	a.must(a.cutStep(copyset.OpHold, n))
	a.must(a.cutStep(copyset.OpKeep, n))
	a.kept, a.snapshot = slices.Clone(a.now), n
	a.cl.Stats.Versions++
	a.burst()

	clone := agedVolume + layout.VolumeID(n)
	a.must(a.rebase(clone, n+1, n))
	a.clone = clone
	a.cl.Stats.Clones++
	a.burst()
	a.writeBallast(spaceMargin / layout.BlockSize) // as in production, no overwrite on a full disk is larger than the margin
	a.cl.Sleep(agerRest)

	a.snapshot = 0
	a.must(a.cutStep(copyset.OpDrop, n))
	a.burst()

	a.clone = 0
	a.must(a.deleteVolume(clone))
}

// burst overwrites blocks, and then rests, because blocks move only after a checkpoint. One more write may meet their copies.
func (a *Ager) burst() {
	rng := a.client.rng
	for range burstWrites {
		n := 1 + rng.IntN(shortBlocks)
		if rng.IntN(burstWrites) == 0 {
			n = loggedBlocks
		}
		a.write(rng.IntN(agedBlocks-n+1), n)
	}
	a.cl.Sleep(a.cl.Within(agerRest))
	a.write(rng.IntN(agedBlocks), 1)
}

func (a *Ager) write(first, n int) {
	data := a.newData(n)
	copy(a.now[first*layout.BlockSize:], data)
	a.must(a.writeBlocks(uint32(agedFirst+first), data))
}

func (a *Ager) must(code copyset.Code) {
	if code != copyset.OK {
		a.cl.Find("a command of the ager is answered %v", code)
	}
}

// gather defragments the Ager's chunk on one replica, and checks the replica if blocks have moved.
func (a *Ager) gather(p *Process, g *multiraft.Group, s *Copyset) error {
	if s != a.cl.Sets[a.set] {
		return nil
	}
	if rng := p.Node.Rand; rng.IntN(4) == 0 {
		block := uint32(agedFirst + rng.IntN(agedBlocks))
		a.cl.Spawn(p, taskRead, func() { p.readSlowly(s, a.chunk, block) })
	}
	moved, err := p.gatherChunk(g, a.chunk)
	if moved == 0 || err != nil {
		return err
	}
	return g.Own(a.cl.Ctx, a.check)
}

// Opened checks the replica on the disk of a starting chunkserver, if it has one.
func (a *Ager) Opened(p *Process) error {
	if a == nil {
		return nil
	}
	if cs, err := p.Store.Copyset(a.cl.Sets[a.set].ID); err == nil {
		return a.check(cs)
	}
	return nil
}

// check verifies the checksums of a replica's volume, which may lag. It compares the snapshot and the clone, if the replica has
// them. The replica must not change meanwhile.
func (a *Ager) check(cs *blockstore.Copyset) error {
	const off = agedFirst * layout.BlockSize
	got := make([]byte, len(a.now))
	if _, err := cs.Read(a.chunk, off, got, nil); err != nil {
		return err
	}

	if slices.Contains(cs.History().Of(agedVolume), a.snapshot) {
		_, err := cs.History().Read(a.snapshot, a.chunk, off, got, nil)
		if err := sameData("snapshot", got, a.kept, err); err != nil {
			return err
		}
	}

	clone := layout.ChunkID{Volume: a.clone}
	if has, err := cs.History().Inherits(clone, agedFirst); !has || err != nil {
		return err
	}
	_, err := cs.Read(clone, off, got, nil)
	return sameData("clone", got, a.kept, err)
}

// Compare checks that a current replica of a copyset has the last writes of an Ager that has stopped.
func (a *Ager) Compare(p *Process, s *Copyset) error {
	cs, err := p.Store.Copyset(s.ID)
	if s != a.cl.Sets[a.set] || err != nil {
		return err
	}
	got := make([]byte, len(a.now))
	_, err = cs.Read(a.chunk, agedFirst*layout.BlockSize, got, nil)
	return sameData("volume", got, a.now, err)
}

// sameData checks the result of a read.
func sameData(what string, got, want []byte, err error) error {
	switch {
	case err != nil:
		return fmt.Errorf("the aged %s: %w", what, err)
	case !bytes.Equal(got, want):
		return fmt.Errorf("the aged %s has wrong data", what)
	}
	return nil
}
