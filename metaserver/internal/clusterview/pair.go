package clusterview

import (
	"fmt"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A copyset with two replicas is whole only while both are current. Only then does it survive the loss of either.

// switchMax is how long the move of a replica may leave one copy without that being reported.
const switchMax = 20 * time.Second

// lacksCopy reports whether a copyset should have two current replicas, and has fewer.
func (p *View) lacksCopy(c topology.Copyset) bool {
	want := p.Cluster.Placement.Pools[c.Record.Pool].Replicas
	if c.Record.Pair == nil {
		return want == 2 && c.Voters == 2 // its list is about to be stored
	}
	return want > 1 && len(c.Record.Current()) < 2 && !p.switches(c)
}

// switches reports whether a working replica is in the last steps of a move, which every move of such a copyset has.
func (p *View) switches(c topology.Copyset) bool {
	two, op := c.Record.Pair, c.Record.Op
	if two == nil || op == nil || op.NewPeer == 0 || op.OldPeer == 0 || p.Cluster.Now.Sub(time.UnixMilli(two.OneCopyUnixMs)) > switchMax {
		return false
	}
	return !slices.ContainsFunc(c.Record.Peers, func(m placement.Peer) bool { return !p.works(c, m) })
}

// works reports whether a member is up, and reports no error.
func (p *View) works(c topology.Copyset, m placement.Peer) bool {
	rep := c.Reports[m.Chunkserver]
	return p.Servers[m.Chunkserver].Up && rep != nil && rep.Peer == m.ID && rep.Error == ""
}

// Awaited returns the members that are to become current, if fewer than two are. It omits those of a replacement.
func (p *View) Awaited(c topology.Copyset) (out []placement.Peer) {
	if !p.lacksCopy(c) {
		return nil
	}
	returning, returns := c.Record.Returning()
	for _, m := range c.Record.Peers {
		replaced := c.Record.Op != nil && c.Record.Op.OldPeer == m.ID
		if !replaced && !slices.Contains(c.Record.Current(), m) && (m.Role == placement.Voter || returns && m.ID == returning.ID) {
			out = append(out, m)
		}
	}
	return out
}

// takesOver reports whether a current replica is about to continue without the other voter. That is reported like an election.
func (p *View) takesOver(c topology.Copyset) bool {
	if c.Record.Pair == nil || c.Voters != 2 || c.Leaderless > p.grace+Electing {
		return false
	}
	survives := slices.ContainsFunc(c.Record.Current(), func(m placement.Peer) bool { return p.works(c, m) })
	return survives && (c.Live == 1 || c.Record.Pair.Ordered)
}

// OnlyCurrent returns the one member that has all writes, if the copyset has two replicas and waits for that one.
func (p *View) OnlyCurrent(c topology.Copyset) (placement.Peer, bool) {
	if current := c.Record.Current(); len(current) == 1 && len(c.Record.Peers) > 1 && !p.works(c, current[0]) {
		return current[0], true
	}
	return placement.Peer{}, false
}

// OneCopySince returns the earliest time since which one of the copysets has had one current replica, in Unix milliseconds, or 0.
func (p *View) OneCopySince(copysets ...topology.Copyset) (since int64) {
	for _, c := range copysets {
		if c.Record.Pair != nil && p.lacksCopy(c) {
			since = earliest(since, c.Record.Pair.OneCopyUnixMs)
		}
	}
	return since
}

// volumeOneCopySince is OneCopySince for the copysets of a volume.
func (p *View) volumeOneCopySince(v *catalog.VolumeRecord) (since int64) {
	if len(p.oneCopy()) == 0 {
		return 0
	}
	for _, r := range v.Ranges {
		for _, id := range r.Copysets {
			since = earliest(since, p.oneCopy()[id])
		}
	}
	return since
}

// findOneCopy returns the copysets for which OneCopySince is not 0, with that time.
func (p *View) findOneCopy() map[layout.CopysetID]int64 {
	out := map[layout.CopysetID]int64{}
	for _, c := range p.Cluster.Copysets {
		if since := p.OneCopySince(c); since != 0 {
			out[c.Record.ID] = since
		}
	}
	return out
}

// earliest returns the earlier of two times, of which 0 is none.
func earliest(a, b int64) int64 {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

// pendingTakeovers describes the votes on a machine in maintenance that the other replica is about to take over.
func (p *View) pendingTakeovers(m *metav1.Machine) []string {
	// MachineOf would wait for the index that is being built.
	here := func(peer placement.Peer) bool {
		return slices.ContainsFunc(m.GetDisks(), func(d *metav1.MachineDisk) bool { return d.GetChunkserver() == uint64(peer.Chunkserver) })
	}
	n := 0
	for _, c := range p.Cluster.Copysets {
		if c.Record.Pair == nil {
			continue
		}
		votes := slices.ContainsFunc(c.Record.Peers, func(v placement.Peer) bool { return v.Role == placement.Voter && here(v) && p.works(c, v) })
		if votes && slices.ContainsFunc(c.Record.Peers, func(v placement.Peer) bool { return !here(v) && p.works(c, v) }) {
			n++
		}
	}
	if n == 0 {
		return nil
	}
	return []string{fmt.Sprintf("its part of %d %s with two replicas", n, one(n, "copyset", "copysets"))}
}

// pairMessage returns Copyset.two_copies, which may be nil.
func pairMessage(c topology.Copyset) *metav1.TwoCopies {
	two := c.Record.Pair
	if two == nil {
		return nil
	}
	out := &metav1.TwoCopies{OneCopySinceUnixMs: two.OneCopyUnixMs, Takeovers: two.Number, Diverged: c.Diverged()}
	for _, m := range c.Record.Current() {
		out.Current = append(out.Current, uint64(m.Chunkserver))
	}
	return out
}
