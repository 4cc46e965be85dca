package topology

import (
	"context"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// ReplacePeer starts replacing a peer of a copyset with one on chunkserver to, or on the best chunkserver if to is 0. A
// retry changes nothing while the same replacement is running. Another replacement that is stuck is aborted in its
// favor.
func (cs *Copysets) ReplacePeer(ctx context.Context, id layout.CopysetID, peer layout.PeerID, to layout.ChunkserverID) error {
	err := cs.t.w.Update(ctx, func(x *metastore.Tx) error {
		cs.mu.RLock()
		c := cs.mu.copysets[id]
		var st *placement.CopysetState
		var cl *placement.Cluster
		if c != nil {
			st = cs.state(c)
			cl = cs.t.state()
		}
		cs.mu.RUnlock()
		if c == nil {
			return apierr.New(apierr.NotFound, "there is no copyset %d: see ashlar copyset list", id)
		}
		why := ""
		if op := st.Record.Op; op != nil {
			last := op.Last()
			hangs := placement.Stuck(cl, st)
			sameDestination := to == last.NewChunkserver || (to == 0 && (!hangs || last != op))
			switch {
			case last.OldPeer == 0 || last.NewPeer == 0:
				return apierr.New(apierr.Precondition, "copyset %d is changing its number of replicas: wait for it to finish (ashlar copyset show %d)", id, id)
			case last.OldPeer == peer && sameDestination:
				return nil
			case !hangs || st.Record.Lacks():
				return apierr.New(apierr.Precondition, "copyset %d is already replacing peer %d: wait for it to finish (ashlar copyset show %d)",
					id, last.OldPeer, id)
			}
			why = "another replacement was requested"
		}
		to, err := placement.Replaceable(cl, st.Without(), peer, to)
		if err != nil {
			return err
		}
		cs.begin(x, st.Record, placement.Decision{Copyset: id, Kind: placement.KindReplace, OldPeer: peer, NewChunkserver: to, Why: why})
		return nil
	})
	cs.t.wake()
	return err
}

// begin adds a decision to x.
func (cs *Copysets) begin(x *metastore.Tx, rec *placement.Copyset, d placement.Decision) {
	var peer layout.PeerID
	if d.NewChunkserver != 0 {
		ids := cs.t.ids.In(x)
		peer = ids.Peer
		ids.Peer++
	}
	cs.put(x, rec.Begin(d, peer, cs.t.o.Now().UnixMilli()))
}

// put adds a copyset's record to x.
func (cs *Copysets) put(x *metastore.Tx, rec *placement.Copyset) {
	x.Put(copysetTable, key(uint64(rec.ID)), rec)
	x.Apply(func() { cs.set(rec) })
}
