package cluster

import (
	"bytes"
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/loop"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

const (
	// damagedVolume has the blocks of a Damage, and damagedClone is a clone of its snapshot.
	damagedVolume, damagedClone = layout.VolumeID(800), layout.VolumeID(801)
	// The volume has damagedBlocks blocks. The first overwrittenBlocks are overwritten after the snapshot.
	damagedBlocks, overwrittenBlocks = 16, 8
	// damageStepMax is the time limit for each step of a Damage.
	damageStepMax = 60 * time.Second
)

// WithDamage makes the plan that of a Damage. Its copyset is salvaged from one replica in half of the runs, and has a
// peer replaced in the others. In half of both, reads also fail on good copies.
func (p *Plan) WithDamage(seed uint64) {
	p.Cure()
	p.Damaged = true
	p.Nodes = 4
	p.Copysets = 1
	p.Moves = true
	p.Versions = false
	p.CheckpointEvery = min(p.CheckpointEvery, 400*time.Millisecond)
	r := random(seed, planStream, 2)
	if r.IntN(2) == 0 {
		p.WithSalvage()
	}
	p.ReadOutages = r.IntN(2) == 0
	p.DisturbChanges = p.ReadOutages && !p.Salvage
}

// Damage damages blocks of a volume, its snapshot and a clone, on some or all replicas, before the faults begin. The
// other checks then require that replicas are rebuilt in spite of that. The clients use other blocks, so no
// overwrite hides a loss. With Plan.Changes no block is damaged, and all must remain readable.
type Damage struct {
	cl     *Cluster
	client *Client
	// old and current are the volume's blocks in the snapshot and now. They share those that were not overwritten.
	old, current []*fragile
	// unreadable has the offsets in the data files that fail with EIO until they are written.
	unreadable map[*Node][]int64
}

// fragile is the content of a block, and the chunkservers on which it was damaged.
type fragile struct {
	data    []byte
	damaged []*Node
}

// NewDamage returns a Damage that has done nothing yet.
func NewDamage(cl *Cluster) *Damage {
	return &Damage{cl: cl, client: newClient(cl, int(damagedVolume)), unreadable: map[*Node][]int64{}}
}

// Fault returns the fault of an operation on an unreadable sector.
func (d *Damage) Fault(p *Process, op vfstest.Op) vfstest.Fault {
	hit := func(off int64) bool { return op.Path == BlocksFile && op.Offset <= off && off < op.Offset+op.Length }
	if op.Kind == vfstest.OpWriteAt {
		d.unreadable[p.Node] = slices.DeleteFunc(d.unreadable[p.Node], hit)
	}
	if op.Kind == vfstest.OpReadAt && slices.ContainsFunc(d.unreadable[p.Node], hit) {
		return vfstest.Fault{Err: syscall.EIO}
	}
	return vfstest.Fault{}
}

// Start writes the blocks, waits until they are on all disks, and damages about half of them.
func (d *Damage) Start() {
	d.run(nil, "the writes before the damage", func() {
		d.old = d.write(damagedBlocks)
		for _, op := range []copyset.Op{copyset.OpHold, copyset.OpKeep} {
			d.send(copyset.Command{Op: op, Seq: 1, Payload: cut.Volumes([]layout.VolumeID{damagedVolume})})
		}
		base := cut.Base(layout.Base{Volume: damagedVolume, Version: 1})
		d.send(copyset.Command{Op: copyset.OpRebase, Chunk: layout.ChunkID{Volume: damagedClone}, Seq: 2, Payload: base})
		d.current = append(d.write(overwrittenBlocks), d.old[overwrittenBlocks:]...)
	})
	if !d.checkpointed() || d.cl.Plan.Changes {
		return
	}
	for _, b := range slices.Concat(d.old, d.current[:overwrittenBlocks]) {
		if d.cl.Dice.IntN(2) == 0 {
			continue
		}
		for _, p := range d.cl.Replicas(d.cl.Sets[0]) {
			if d.cl.Dice.IntN(4) > 0 {
				d.damage(p.Node, b)
			}
		}
	}
	d.cl.Spawn(nil, "sectors", d.giveUpSectors)
}

// giveUpSectors stands for the administrator, once the faults have ended. A replica is neither deleted nor overwritten
// while it cannot read a block that the others lack. Its bad sectors then become readable, with their damaged content.
func (d *Damage) giveUpSectors() {
	s := d.cl.Sets[0]
	for ; ; d.cl.Sleep(time.Second) {
		for _, n := range d.cl.Nodes {
			p := n.Process
			if !d.cl.Quiet || p == nil || p.Host == nil || p.Host.Group(s.ID) == nil {
				continue
			}

			r := p.Host.Group(s.ID).Report()
			if errors.Is(r.RemovalErr, apply.ErrUnreadable) {
				delete(d.unreadable, n)
			}
			if errors.Is(r.SendErr, apply.ErrUnreadable) {
				for _, peer := range r.NeedSnapshot {
					delete(d.unreadable, d.cl.Nodes[s.At(peer)-1])
				}
			}
		}
	}
}

// run runs f as a task of a process, or of none, and waits for it.
func (d *Damage) run(owner loop.Owner, what string, f func()) {
	done := false
	d.cl.Spawn(owner, "damage", func() {
		f()
		done = true
	})
	if !d.cl.Until(d.cl.Now+damageStepMax, func() bool { return done }) {
		d.cl.Find("%s: not done within %v", what, damageStepMax)
	}
}

// write writes new content to the first n blocks of the volume.
func (d *Damage) write(n int) (blocks []*fragile) {
	c := d.client
	c.seq++
	cmd := c.command(d.cl.Sets[0], &Operation{Kind: copyset.OpWrite, N: n * BlockSectors})
	cmd.Chunk = layout.ChunkID{Volume: damagedVolume}
	for i := range cmd.Payload {
		cmd.Payload[i] = byte(c.rng.Uint32())
	}
	if d.cl.Plan.Twins {
		for block := range slices.Chunk(cmd.Payload, layout.BlockSize) {
			d.cl.values++
			fill(block, d.cl.values)
		}
	}
	cmd.CRCs = layout.AppendCRCs(nil, cmd.Payload, 0)
	for data := range slices.Chunk(bytes.Clone(cmd.Payload), layout.BlockSize) {
		blocks = append(blocks, &fragile{data: data})
	}
	d.send(cmd)
	return blocks
}

// send retries a command until it is applied.
func (d *Damage) send(cmd copyset.Command) {
	for s := d.cl.Sets[0]; ; d.cl.Sleep(moveStep) {
		r, answered := d.client.proposeIn(s, d.client.where(s), &cmd, time.Second)
		if !answered || r.Status != multiraft.Done {
			continue
		}
		if r.Outcome.Code != copyset.OK {
			d.cl.Find("op %d on the damaged volume is answered %v", cmd.Op, r.Outcome.Code)
		}
		return
	}
}

// checkpointed waits until all replicas have what any of them has applied in a checkpoint.
func (d *Damage) checkpointed() bool {
	s := d.cl.Sets[0]
	applied := uint64(0)
	for _, p := range d.cl.Replicas(s) {
		applied = max(applied, p.Host.Group(s.ID).Applied())
	}
	behind := func(p *Process) bool {
		cs, err := p.Store.Copyset(s.ID)
		if err != nil {
			return true
		}
		durable, _ := cs.Durable()
		return durable < applied
	}
	if !d.cl.Until(d.cl.Now+damageStepMax, func() bool { return !slices.ContainsFunc(d.cl.Replicas(s), behind) }) {
		d.cl.Find("the damaged volume is not checkpointed within %v", damageStepMax)
	}
	return d.cl.Finding == nil
}

// damage alters a block in a chunkserver's data file, and sometimes makes its sector unreadable too.
func (d *Damage) damage(n *Node, b *fragile) {
	f, err := n.Mem.Open(BlocksFile, vfs.ReadWrite)
	if err != nil {
		d.cl.Find("chunkserver %d: %v", n.ID, err)
		return
	}
	size, err := f.Size()
	have := make([]byte, layout.BlockSize)
	for off := int64(0); err == nil && off < size; off += layout.BlockSize {
		_, err = f.ReadAt(have, off)
		if err != nil || !bytes.Equal(have, b.data) {
			continue
		}
		_, err = f.WriteAt([]byte{^have[0]}, off)
		if d.cl.Dice.IntN(2) == 0 {
			d.unreadable[n] = append(d.unreadable[n], off)
		}
	}
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		d.cl.Find("chunkserver %d: damaging a block: %v", n.ID, err)
	}
	b.damaged = append(b.damaged, n)
	d.cl.Stats.Damages++
}

// Check checks the blocks on all replicas, once the cluster has recovered. A block that had a good copy is readable
// after a repair, one that had none is not, and none has wrong data. An overwrite makes all of them readable.
func (d *Damage) Check() {
	if v := d.cl.Salvage; d.cl.Finding != nil || v != nil && v.Empty {
		return
	}
	d.checkReplicas()
	d.run(nil, "the overwrite of the damaged blocks", func() { d.current = d.write(damagedBlocks) })
	if d.checkpointed() {
		d.checkReplicas()
	}
}

func (d *Damage) checkReplicas() {
	s := d.cl.Sets[0]
	for _, p := range d.cl.Replicas(s) {
		d.run(p, "the reads of the damaged volume", func() {
			g := p.Host.Group(s.ID)
			for i := range uint32(damagedBlocks) {
				d.checkBlock(p, g, layout.Base{Volume: damagedVolume}, i, d.current[i])
				d.checkBlock(p, g, layout.Base{Volume: damagedVolume, Version: 1}, i, d.old[i])
				d.checkBlock(p, g, layout.Base{Volume: damagedClone}, i, d.old[i])
			}
		})
	}
}

// checkBlock reads a block of a version, or of the current content, as the data path does.
func (d *Damage) checkBlock(p *Process, g *multiraft.Group, of layout.Base, block uint32, want *fragile) {
	ch := layout.ChunkID{Volume: of.Volume}
	off := block * layout.BlockSize
	got := make([]byte, layout.BlockSize)
	read := func() error {
		cs, err := p.Store.Copyset(g.ID())
		switch {
		case err != nil:
		case of.Version == 0:
			_, err = cs.Read(ch, off, got, nil)
		default:
			_, err = cs.History().Read(of.Version, ch, off, got, nil)
		}
		return err
	}
	err := read()
	var bad *blockstore.ChecksumError
	if errors.As(err, &bad) && g.Repair(d.cl.Ctx, bad) == nil {
		err = read()
	}
	switch {
	case err == nil && bytes.Equal(got, want.data) && len(want.damaged) < d.cl.Plan.Replicas:
	case errors.As(err, &bad) && d.mayBeLost(want):
		d.cl.Stats.Irreparable++
	default:
		d.cl.Find("chunkserver %d: block %d of %v, which was damaged on %d replicas: %v, right data: %v",
			p.Node.ID, block, of, len(want.damaged), err, bytes.Equal(got, want.data))
	}
}

// mayBeLost reports whether a block was damaged on all replicas, or on the survivor of a salvage.
func (d *Damage) mayBeLost(b *fragile) bool {
	return len(b.damaged) == d.cl.Plan.Replicas || d.cl.Salvage != nil && slices.Contains(b.damaged, d.cl.Salvage.Survivor)
}
