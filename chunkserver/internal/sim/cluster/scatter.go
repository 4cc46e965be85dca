package cluster

import (
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// scatterVolume is the volume of a Scatterer.
	scatterVolume = layout.VolumeID(700)
	// It uses the first scatterBlocks blocks of scatterLeaves leaves of the extent map. A leaf has leafBlocks blocks.
	scatterLeaves, scatterBlocks, leafBlocks = 12, 2, 64
	// scatterSteps is the number of its steps that a run waits for, and scatterStepsMax the number after which it stops.
	scatterSteps, scatterStepsMax = 60, 150
	// scatterThink is the longest pause between two steps.
	scatterThink = 200 * time.Millisecond
	// scatterSnapshots is the most snapshots at a time.
	scatterSnapshots = 3
	// relocations is the number of blocks that Relocate draws.
	relocations = 3
	// polynomial is that of CRC32C. Adding it to a block does not change the checksum.
	polynomial = 0x105ec76f1
)

// WithCatchUps makes the plan that of a Scatterer, whose absent replicas need raft snapshots.
func (p *Plan) WithCatchUps() {
	p.CatchUps = true
	p.PreviousRelease = false
	p.Versions = false
	p.TailEntries = 1
	p.RetainBytes = 0
	p.CheckpointEvery = min(p.CheckpointEvery, 400*time.Millisecond)
	// The absences are faults enough to slow the clients down.
	p.NemesisMax = max(p.NemesisMax, 2*time.Second)
	p.Clients = min(p.Clients, 2)
	p.Operations = min(p.Operations, 12)
}

// Scatterer changes a volume in the first copyset that has a few blocks in each of many leaves, so that a raft snapshot omits
// some leaves and sends others. It writes and trims, takes and drops snapshots, and rolls back. Some writes do not change the
// checksum of their block. It reads nothing: the digests check the result.
type Scatterer struct {
	volumeHost
	// written has the last data that was written to each block.
	written   map[uint32][]byte
	snapshots []uint64
	// last is the number of the last snapshot or rollback.
	last uint64
	// Steps counts the steps after the first write of each leaf.
	Steps int
	done  bool
}

// StartScatterer starts a Scatterer, which stops when the faults end.
func (cl *Cluster) StartScatterer() {
	cl.Scatterer = &Scatterer{volumeHost: newVolumeHost(cl, 0, scatterVolume), written: map[uint32][]byte{}}
	cl.Spawn(nil, "scatterer", cl.Scatterer.run)
	if !cl.Plan.Cuts {
		cl.startSweep()
	}
}

// Enough reports whether the Scatterer has made the steps that a run waits for. It is true for nil.
func (c *Scatterer) Enough() bool { return c == nil || c.Steps >= scatterSteps }

// Done reports whether the Scatterer has stopped. It is true for nil.
func (c *Scatterer) Done() bool { return c == nil || c.done }

// End deletes the volume.
func (c *Scatterer) End() {
	if c != nil {
		c.deleteVolume(scatterVolume)
	}
}

func (c *Scatterer) run() {
	for leaf := range uint32(scatterLeaves) {
		c.write(leaf*leafBlocks, c.newData(scatterBlocks))
	}
	for ; !c.cl.Quiet && c.Steps < scatterStepsMax; c.Steps++ {
		c.step()
		c.cl.Sleep(c.cl.Within(scatterThink))
	}
	c.done = true
}

func (c *Scatterer) step() {
	rng := c.client.rng
	block := someBlock(rng)
	switch roll := rng.IntN(32); {
	case roll < 4:
		c.mutate(copyset.Command{Op: copyset.OpDiscard, Offset: block * layout.BlockSize, Length: (1 + rng.Uint32N(leafBlocks)) * layout.BlockSize})
		c.cl.Stats.Trims++
	case roll < 7 && len(c.snapshots) < scatterSnapshots:
		c.last++
		c.cutStep(copyset.OpHold, c.last)
		c.cutStep(copyset.OpKeep, c.last)
		c.snapshots = append(c.snapshots, c.last)
	case roll < 9 && len(c.snapshots) > 0:
		i := rng.IntN(len(c.snapshots))
		c.cutStep(copyset.OpDrop, c.snapshots[i])
		c.snapshots = slices.Delete(c.snapshots, i, i+1)
	case roll < 10 && len(c.snapshots) > 0:
		c.rollBack(c.snapshots[rng.IntN(len(c.snapshots))])
	case roll < 18:
		twin := slices.Clone(c.written[block])
		binary.LittleEndian.PutUint64(twin, binary.LittleEndian.Uint64(twin)^polynomial)
		c.write(block, twin)
	default:
		c.write(block, c.newData(1))
	}
}

// Relocate has a chunkserver repair some intact blocks, as it does after a read error that has passed. That moves them, and may
// defer their writes.
func (c *Scatterer) Relocate(p *Process) {
	g := p.Host.Group(c.cl.Sets[0].ID)
	if g == nil {
		return
	}
	ch := layout.ChunkID{Volume: scatterVolume}
	data := make([]byte, layout.BlockSize)
	repair := func(cs *blockstore.Copyset) error {
		for range relocations {
			off := someBlock(c.cl.Dice) * layout.BlockSize
			if _, err := cs.Read(ch, off, data, nil); err != nil {
				return err
			}
			if err := cs.Repair(ch, off, data); err != nil {
				return err
			}
		}
		return nil
	}
	c.cl.Spawn(p, "relocate", func() { _ = g.Own(c.cl.Ctx, repair) }) // the disk may be faulty or full
}

// someBlock draws one of the blocks in use.
func someBlock(rng *rand.Rand) uint32 {
	return rng.Uint32N(scatterLeaves)*leafBlocks + rng.Uint32N(scatterBlocks)
}

func (c *Scatterer) write(block uint32, data []byte) {
	for i, b := range slices.Collect(slices.Chunk(data, layout.BlockSize)) {
		c.written[block+uint32(i)] = b
	}
	c.writeBlocks(block, data)
}

func (c *Scatterer) rollBack(to uint64) {
	c.last++
	if c.rebase(scatterVolume, c.last, to) == copyset.OK {
		c.cl.Stats.Rollbacks++
	}
}
