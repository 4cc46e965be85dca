package cluster

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/diskspace"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// bystanderVolume is the volume of a Bystander. bystanderBlocks is the part of its chunk that it overwrites: one large
	// write.
	bystanderVolume = layout.VolumeID(800)
	bystanderBlocks = 16
	// promptMax limits compare and writes and discards on full disks, overwriteMax overwrites, and growthMax the wait of
	// growth before it succeeds or is rejected.
	promptMax    = 2 * time.Second
	overwriteMax = 5 * time.Second
	growthMax    = diskspace.WaitMax + time.Second
)

// Bystander is a host whose volume has no snapshots, while another volume fills the disks. Without other faults, its
// overwrites, compare and writes and discards must succeed in time, and its growth must end in time. With faults, it
// retries each operation until it succeeds. Its compare and writes check the data.
type Bystander struct {
	cl     *Cluster
	client *Client
	set    *Copyset
	steady bool // there are no other faults
	done   bool
	// values has the value of each sector that it overwrites.
	values []uint32
	// WhileFull counts the overwrites that began while a disk rejected growth, in a run without other faults.
	WhileFull int
}

// StartBystander allocates the blocks of a Bystander, and starts it. It stops when the faults end.
func StartBystander(cl *Cluster, steady bool) *Bystander {
	b := &Bystander{cl: cl, client: newClient(cl, int(bystanderVolume)), set: cl.Sets[0], values: make([]uint32, bystanderBlocks*BlockSectors)}
	b.steady = steady
	allocated := false
	cl.Spawn(nil, "bystander", func() {
		b.replace(&Operation{Kind: copyset.OpWrite, N: len(b.values)}, overwriteMax)
		allocated = true
		for !cl.Quiet {
			b.step()
			cl.Sleep(cl.Within(cl.Plan.ThinkMax))
		}
		for first := 0; first < len(b.values); first += BlockSectors {
			b.lock(first)
		}
		b.done = true
	})
	cl.Until(cl.Now+overwriteMax, func() bool { return allocated })
	return b
}

// Done reports whether the Bystander has stopped, after a last check of each block.
func (b *Bystander) Done() bool { return b.done }

func (b *Bystander) step() {
	rng := b.client.rng
	first := rng.IntN(len(b.values))
	spare := len(b.values) + rng.IntN(bystanderBlocks)*BlockSectors
	switch n := rng.IntN(16); {
	case n == 0:
		b.send(&Operation{Kind: copyset.OpWrite, First: spare, N: BlockSectors}, growthMax)
	case n == 1:
		b.mustSucceed(&Operation{Kind: copyset.OpDiscard, First: spare, N: BlockSectors}, promptMax)
	case n < 6:
		b.lock(first)
	case n < 10:
		b.replace(&Operation{Kind: copyset.OpWrite, First: first, N: 1 + rng.IntN(len(b.values)-first)}, overwriteMax)
	default:
		b.replace(&Operation{Kind: copyset.OpWrite, N: len(b.values)}, overwriteMax)
	}
}

// lock replaces a sector with a compare and write.
func (b *Bystander) lock(sector int) {
	b.replace(&Operation{Kind: copyset.OpCompareAndWrite, First: sector, N: 1, Expect: []uint32{b.values[sector]}}, promptMax)
}

// replace sends a write or a compare and write that must succeed, and records the new values.
func (b *Bystander) replace(o *Operation, limit time.Duration) {
	if b.steady && slices.ContainsFunc(b.cl.Nodes, func(n *Node) bool { return n.Process.Host.Full() }) {
		b.WhileFull++
	}
	b.mustSucceed(o, limit)
	for i := range o.N {
		b.values[o.First+i] = o.Value
	}
}

func (b *Bystander) mustSucceed(o *Operation, limit time.Duration) {
	if r := b.send(o, limit); r.Status != multiraft.Done || r.Outcome.Code != copyset.OK {
		b.cl.Find("bystander: %v: %s", o, answer(r, true))
	}
}

// send retries an operation until it is applied. Without other faults, a rejection for lack of space ends it too, and it
// must end within limit.
func (b *Bystander) send(o *Operation, limit time.Duration) multiraft.Reply {
	c := b.client
	c.seq++
	b.cl.values++
	o.Value = b.cl.values
	cmd := c.command(b.set, o)
	cmd.Chunk.Volume = bystanderVolume
	for end := b.cl.Now + limit; b.cl.Now < end || !b.steady; b.cl.Sleep(b.cl.Within(b.cl.Plan.ThinkMax)) {
		r, answered := c.proposeIn(b.set, c.where(b.set), &cmd, callMin)
		if answered && (r.Status == multiraft.Done || b.steady && r.Status == multiraft.NoSpace) {
			return r
		}
		if r.Status != multiraft.Busy {
			c.leader[b.set] = r.Leader
		}
	}
	b.cl.Find("bystander: %v has not ended within %v", o, limit)
	return multiraft.Reply{Status: multiraft.Busy}
}
