package checker

import (
	"slices"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Snapshot reads a snapshot from one replica of each copyset while the faults continue. The replica may lag or be down.
func (k *Checker) Snapshot(snap *cluster.Snapshot) {
	for _, s := range k.Sets {
		if p := k.Some().Process; p != nil && p.Host != nil && !snap.Dropped {
			k.Spawn(p, "snapshot", func() { _ = k.readSnapshot(p, s, snap) }) // the check at rest needs all answers
		}
	}
}

// readSnapshot reads the chunks of a snapshot in one replica, and checks them.
func (k *Checker) readSnapshot(p *cluster.Process, s *cluster.Copyset, snap *cluster.Snapshot) error {
	for _, v := range cluster.Volumes {
		ch := layout.ChunkID{Volume: v, Index: s.Chunk.Index}
		values, err := p.ReadVersion(s, snap.Cut, ch)
		if err != nil || k.Finding != nil {
			return err
		}
		if seen := snap.Seen[ch]; seen != nil {
			if !slices.Equal(seen, values) {
				k.Find("snapshot %d has changed: chunk %v on chunkserver %d", snap.Cut, ch, p.Node.ID)
			}
			continue
		}
		snap.Seen[ch] = values
		if v == cluster.Volume { // in the history a snapshot is one read of all sectors
			s.History = append(s.History, &cluster.Operation{N: cluster.Area, Call: snap.Call, Ret: snap.Ret, Seen: values})
		}
		if len(snap.Seen) == len(cluster.Volumes)*len(k.Sets) {
			k.ring(snap)
		}
	}
	return nil
}

// ring checks that a snapshot has the ring as it was at one instant between the begin and the end of its cut.
func (k *Checker) ring(snap *cluster.Snapshot) {
	slots, writes := k.Ring.Slots, k.Ring.Writes
	last := -1
	for _, slot := range slots {
		if v := snap.Seen[slot.Chunk][slot.Sector]; v != 0 {
			last = max(last, slices.IndexFunc(writes, func(o *cluster.Operation) bool { return o.Value == v }))
		}
	}
	want := make([]uint32, len(slots))
	for i, o := range writes {
		switch in := i <= last; {
		case !in && o.Ret != 0 && o.Ret < snap.Call:
			k.Find("snapshot %d lacks write %d of the ring, which was answered before the cut", snap.Cut, i)
		case in && o.Call > snap.Ret:
			k.Find("snapshot %d has write %d of the ring, which was sent after the cut", snap.Cut, i)
		case in && slices.Contains(o.HeldBy, snap.Cut):
			k.Find("snapshot %d has write %d of the ring, which its hold has refused", snap.Cut, i)
		case in:
			want[i%len(slots)] = o.Value
		}
	}
	for i, slot := range slots {
		if got := snap.Seen[slot.Chunk][slot.Sector]; got != want[i] {
			k.Find("snapshot %d is not of one instant: it has write %d of the ring, and value %d in slot %d, not %d", snap.Cut, last, got, i, want[i])
		}
	}
}

// inReplicas runs f in each replica of each copyset, and waits for it.
func (k *Checker) inReplicas(name string, f func(*cluster.Process, *cluster.Copyset) error) {
	for _, s := range k.Sets {
		for _, p := range k.Replicas(s) {
			if k.Finding != nil || p == nil || p.Host == nil {
				continue
			}
			err := error(nil)
			done := false
			k.Spawn(p, name, func() {
				err = f(p, s)
				done = true
			})
			k.Until(k.Now+progressMax, func() bool { return done })
			if (err != nil || !done) && slices.Contains(k.Replicas(s), p) {
				k.Find("chunkserver %d: copyset %d: %s: %v", p.Node.ID, s.ID, name, err)
			}
		}
	}
}

// snapshots reads each snapshot from every replica. Then it drops all cuts, and no version may be left.
func (k *Checker) snapshots() {
	for _, snap := range k.Cutter.Snapshots {
		if !snap.Dropped {
			k.inReplicas("a snapshot cannot be read", func(p *cluster.Process, s *cluster.Copyset) error { return k.readSnapshot(p, s, snap) })
		}
	}
	dropped := false
	k.Spawn(nil, "drop", func() {
		for n := range k.Cutter.Last() {
			k.Cutter.Drop(n + 1)
		}
		k.Cloner.End()
		k.Scatterer.End()
		dropped = true
	})
	if !k.Until(k.Now+progressMax, func() bool { return dropped && k.same() }) {
		k.Find("the cuts are not dropped within %v", progressMax)
	}
	k.inReplicas("sweep", func(p *cluster.Process, s *cluster.Copyset) error {
		cs, err := p.Store.Copyset(s.ID)
		for err == nil && len(cs.History().Unswept()) > 0 {
			err = p.Sweep(p.Host.Group(s.ID), s)
		}
		if err == nil && cs.History().Kept() != nil {
			k.Find("chunkserver %d: copyset %d keeps %v after all cuts were dropped", p.Node.ID, s.ID, cs.History().Kept())
		}
		return err
	})
	k.idle()
}
