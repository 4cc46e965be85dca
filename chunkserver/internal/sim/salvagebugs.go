package sim

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
)

// salvage reports whether the bug is one of salvages.
func (b Bug) salvage() bool { return b >= TailDropped && b <= LostUnchecked }

// order changes the order of a salvage by the bug.
func (b *bugHooks) order(o *multiraft.Salvage) {
	if b.Bug == TermTooLow {
		o.Term = 1
	}
}

// dropTail replaces the uncommitted entries of a survivor with an empty one.
func dropTail(p *cluster.Process) error {
	v := p.Node.Cluster.Salvage
	if v == nil || v.Survivor != p.Node || v.At == 0 {
		return nil
	}
	g, ok := p.Log.Group(v.Old.ID)
	cs, err := p.Store.Copyset(v.Old.ID)
	if !ok || err != nil {
		return nil //nolint:nilerr // there is no peer
	}
	applied, _ := cs.Applied()
	index := max(g.HardState().GetCommit(), applied) + 1
	term, err := g.Term(index)
	if err != nil || term >= cluster.SalvageTerm {
		return nil //nolint:nilerr // there is no such entry from before the salvage
	}
	return p.Log.Append([]raftlog.Update{{Copyset: v.Old.ID, Entries: []*raftpb.Entry{{Index: &index, Term: &term}}}})
}

// openEarly opens a closed copyset for a host's command.
func openEarly(p *cluster.Process, g *multiraft.Group, cmd *copyset.Command) {
	if s := g.Report().Salvaged; s.Rejects(cmd) {
		p.ProposeOnce(g, &copyset.Command{Op: copyset.OpOpen, Seq: layout.Seq(s.Number)})
	}
}
