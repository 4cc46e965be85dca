package cluster

import (
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// cloneFirst is the id of the first clone, and cloneNumbers the first number of their snapshots and rebases.
	cloneFirst   = 100
	cloneNumbers = 1000
	// clonesMax is the most clones at a time.
	clonesMax = 3
	// cloneThink is the longest pause between two steps.
	cloneThink = 30 * time.Millisecond
	// keptMax is the most clones that are kept unchanged until the end.
	keptMax = 24
)

// Cloner clones snapshots, including those of clones, and then modifies, rolls back, flattens and deletes the clones.
// Each clone is in one copyset and has one client, so its content is always known and every read is checked against it.
type Cloner struct {
	cl     *Cluster
	client *Client
	clones []*cloned
	// kept are flattened clones that get no more changes. A wrong block in one replica stays until the replicas are compared.
	kept []*cloned
	// made counts the clones, numbers the snapshots and rebases.
	made, numbers uint64
	done          bool
}

// StartCloner starts a Cloner in a cluster that takes snapshots. It stops when the faults end.
func StartCloner(cl *Cluster) *Cloner {
	c := &Cloner{cl: cl, client: cl.SpareClient()}
	cl.Spawn(nil, "cloner", c.run)
	return c
}

// Done reports whether the Cloner has stopped. It is true for nil.
func (c *Cloner) Done() bool { return c == nil || c.done }

// cloned is a clone with the values of its sectors. Its Copyset stands for the real one, with the chunk of the clone.
type cloned struct {
	*Copyset
	values    []uint32
	snapshots map[uint64][]uint32
	// rebased is the number of its last rebase.
	rebased uint64
}

func (c *Cloner) run() {
	for cl := c.cl; !cl.Quiet && cl.Finding == nil; cl.Sleep(cl.Within(cloneThink)) {
		if len(c.clones) == 0 || len(c.clones) < clonesMax && cl.Dice.IntN(10) == 0 {
			c.cloneSnapshot()
			continue
		}
		c.step(c.clones[cl.Dice.IntN(len(c.clones))])
	}
	c.done = true
}

// cloneSnapshot clones a snapshot of the cutter, which may drop it at any time.
func (c *Cloner) cloneSnapshot() {
	all, s := c.cl.Cutter.Snapshots, c.cl.Sets[c.cl.Dice.IntN(len(c.cl.Sets))]
	if len(all) == 0 {
		return
	}
	snap := all[c.cl.Dice.IntN(len(all))]
	if snap.Seen[s.Chunk] == nil {
		return
	}
	if k := c.clone(s, snap.Cut, snap.Seen[s.Chunk], func() bool { return snap.Dropped }); k != nil && c.cl.Plan.Lags {
		c.change(k, &Operation{Kind: copyset.OpWrite, N: Area}) // only allocated blocks can be damaged
	}
}

// clone makes a clone of version n, and returns nil if it cannot. dropped reports whether the version may be gone.
func (c *Cloner) clone(of *Copyset, n uint64, values []uint32, dropped func() bool) *cloned {
	slot := *of // it shares the maps of peers
	slot.Chunk.Volume = layout.VolumeID(cloneFirst + c.made)
	slot.History = nil
	c.made++
	k := &cloned{Copyset: &slot}
	switch code := c.rebase(k, layout.Base{Volume: of.Chunk.Volume, Version: n}, values); {
	case code == copyset.OK:
		c.clones = append(c.clones, k)
		k.snapshots = map[uint64][]uint32{}
		c.cl.Stats.Clones++
		return k
	case !dropped():
		c.cl.Find("the clone of version %d of chunk %v is answered %v", n, of.Chunk, code)
	default: // a late attempt finds no version either
	}
	return nil
}

func (c *Cloner) number() uint64 {
	c.numbers++
	return cloneNumbers + c.numbers
}

func (c *Cloner) rebase(k *cloned, base layout.Base, values []uint32) copyset.Code {
	k.rebased = c.number()
	k.values = slices.Clone(values)
	return c.send(k, copyset.Command{Op: copyset.OpRebase, Chunk: k.Chunk, Seq: layout.Seq(k.rebased), Payload: cut.Base(base)})
}

// send repeats a command until it is answered. A change of a base is sometimes sent once more, much later.
func (c *Cloner) send(k *cloned, cmd copyset.Command) copyset.Code {
	return c.cl.Cutter.Send(k.Copyset, cmd, cmd.Op.IsBaseOp())
}

// must sends commands that the copyset has to take.
func (c *Cloner) must(k *cloned, cmds ...copyset.Command) {
	for _, cmd := range cmds {
		if code := c.send(k, cmd); code != copyset.OK {
			c.cl.Find("op %d of chunk %v is answered %v", cmd.Op, k.Chunk, code)
		}
	}
}

// step does one thing with a clone.
func (c *Cloner) step(k *cloned) {
	cl := c.cl
	id := k.Chunk.Volume
	var some uint64
	if len(k.snapshots) > 0 {
		some = slices.Sorted(maps.Keys(k.snapshots))[cl.Dice.IntN(len(k.snapshots))]
	}
	rolls := 40
	if cl.Plan.Lags {
		rolls = 46
	}
	switch roll := cl.Dice.IntN(rolls); {
	case roll < 22:
		c.change(k, c.client.Draw())
		return
	case roll < 28 && len(k.snapshots) < 3:
		n := c.number()
		c.must(k, k.cutStep(copyset.OpHold, n), k.cutStep(copyset.OpKeep, n))
		k.snapshots[n] = slices.Clone(k.values)
	case roll < 30 && some != 0:
		c.drop(k, some)
	case roll < 34 && some != 0:
		if code := c.rebase(k, layout.Base{Volume: id, Version: some}, k.snapshots[some]); code != copyset.OK {
			cl.Find("the rollback of chunk %v to %d is answered %v", k.Chunk, some, code)
		}
		cl.Stats.Rollbacks++
	case roll < 36 && some != 0 && len(c.clones) < clonesMax:
		c.clone(k.Copyset, some, k.snapshots[some], func() bool { return false })
	case roll < 37:
		c.must(k, k.fill(cl.Dice.IntN(AreaBlocks/2), AreaBlocks/2))
	case roll < 39:
		c.flatten(k)
	case roll < 40:
		c.delete(k)
		return
	case some != 0 && len(c.kept) < keptMax:
		c.keep(k.Copyset, some, k.snapshots[some])
		c.drop(k, some)
	}
	c.change(k, &Operation{N: Area})
}

// cutStep returns a step of a cut of the clone alone.
func (k *cloned) cutStep(op copyset.Op, n uint64) copyset.Command {
	return copyset.Command{Op: op, Seq: layout.Seq(n), Payload: cut.Volumes([]layout.VolumeID{k.Chunk.Volume})}
}

func (k *cloned) fill(first, n int) copyset.Command {
	return copyset.Command{Op: copyset.OpFill, Chunk: k.Chunk, Offset: uint32(first) * layout.BlockSize, Length: uint32(n) * layout.BlockSize}
}

func (c *Cloner) drop(k *cloned, n uint64) {
	c.must(k, k.cutStep(copyset.OpDrop, n))
	delete(k.snapshots, n)
}

func (c *Cloner) flatten(k *cloned) {
	c.must(k, k.fill(0, AreaBlocks), copyset.Command{Op: copyset.OpDetach, Chunk: k.Chunk, Seq: layout.Seq(k.rebased)})
	c.cl.Stats.Flattens++
}

// keep clones version n, changes the clone a few times, flattens it, and leaves it alone from then on.
func (c *Cloner) keep(of *Copyset, n uint64, values []uint32) {
	k := c.clone(of, n, values, func() bool { return false })
	if k == nil {
		return
	}
	for range c.cl.Dice.IntN(4) {
		c.change(k, c.client.Draw())
	}
	c.flatten(k)
	c.clones = c.clones[:len(c.clones)-1]
	c.kept = append(c.kept, k)
}

func (c *Cloner) delete(k *cloned) {
	c.must(k, copyset.Command{Op: copyset.OpDeleteVolume, Chunk: k.Chunk, Access: layout.DeletedAccess})
	c.clones = slices.DeleteFunc(c.clones, func(o *cloned) bool { return o == k })
}

// change does an operation of the clone's client, and follows it in the values.
func (c *Cloner) change(k *cloned, o *Operation) {
	c.client.One(k.Copyset, o)
	first, end := o.First, o.First+o.N
	switch o.Kind {
	case 0:
		if o.Seen != nil && !slices.Equal(o.Seen, k.values[first:end]) {
			c.cl.Find("clone %v: %v, want %v", k.Chunk, o, k.values[first:end])
		}
		return
	case copyset.OpDiscard:
		first = (first + BlockSectors - 1) / BlockSectors * BlockSectors
		end = end / BlockSectors * BlockSectors
		o.Value = 0
	case copyset.OpWriteZeroes:
		o.Value = 0
	case copyset.OpCompareAndWrite:
		if o.Out.Code != copyset.OK || !slices.Equal(o.Expect, k.values[first:end]) {
			c.cl.Find("clone %v: %v, and it has %v", k.Chunk, o, k.values[first:end])
		}
	}
	for i := first; i < end; i++ {
		k.values[i] = o.Value
	}
}

// End reads each clone once more and deletes it, so the last ones are read after all their bases are deleted.
func (c *Cloner) End() {
	if c == nil {
		return
	}
	c.clones = append(c.clones, c.kept...)
	c.kept = nil
	for len(c.clones) > 0 {
		c.change(c.clones[0], &Operation{N: Area})
		c.delete(c.clones[0])
	}
}
