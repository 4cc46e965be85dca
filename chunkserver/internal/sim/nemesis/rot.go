package nemesis

import (
	"errors"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

const (
	// rotEvery is the longest pause between two rounds of Rot.
	rotEvery = 6 * time.Second
	// rotShare: one block in so many is damaged in a round.
	rotShare = 3
)

// Rot damages blocks at rest on the sick disks, until the faults end. It spares a chunkserver that leads, so that the
// copysets continue at full speed while the damaged replicas wait for repairs.
func (x *Nemesis) Rot() {
	for x.Sleep(x.Within(rotEvery)); !x.Quiet; x.Sleep(x.Within(rotEvery)) {
		for _, n := range x.Nodes[:x.Plan.Sick] {
			switch p := n.Process; {
			case p == nil || p.Host == nil:
			case x.leads(p):
				for _, g := range p.Host.Groups() {
					x.Spawn(p, "yield", func() { _ = g.Yield(x.Ctx) }) // it may not lead this one
				}
			default:
				x.Say("blocks of chunkserver %d rot", n.ID)
				if err := x.rot(n); err != nil {
					x.Find("chunkserver %d: damaging blocks: %v", n.ID, err)
				}
			}
		}
	}
}

// rot overwrites a byte in some blocks of the data file, but not in its header.
func (x *Nemesis) rot(n *cluster.Node) error {
	f, err := n.Mem.Open(cluster.BlocksFile, vfs.ReadWrite)
	if err != nil {
		return err
	}
	size, err := f.Size()
	for off := int64(layout.BlockSize); err == nil && off < size; off += layout.BlockSize {
		if n.Rand.IntN(rotShare) == 0 {
			_, err = f.WriteAt([]byte{byte(n.Rand.Uint32())}, off+n.Rand.Int64N(layout.BlockSize))
		}
	}
	x.Stats.Damages++
	return errors.Join(err, f.Close())
}
