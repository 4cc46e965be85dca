package checker

import (
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// committed says that the entries up to an index were committed in a term, or earlier.
type committed struct{ index, term uint64 }

// Sent checks that no leader replaces an entry that an earlier leader has applied. The history would show that only if a
// client read the lost write in time. The old members of a salvaged copyset may continue, so it is not checked.
func (k *Checker) Sent(p *cluster.Process, msgs []multiraft.Message) {
	if k.Plan.Salvage || p.Host == nil {
		return
	}

	for _, m := range msgs {
		last := k.noteApplied(p, m.Copyset)
		for _, e := range m.Raft.GetEntries() {
			if e.GetIndex() <= last.index && e.GetTerm() > last.term {
				k.Find("copyset %d: the leader of term %d replaces entry %d, which the leader of term %d has applied",
					m.Copyset, e.GetTerm(), e.GetIndex(), last.term)
			}
		}
	}
}

// noteApplied records how far a chunkserver has applied a copyset that it leads. It returns the furthest of all leaders.
func (k *Checker) noteApplied(p *cluster.Process, id layout.CopysetID) committed {
	g := p.Host.Group(id)
	if g != nil && g.Leading() && g.Applied() > k.committed[id].index {
		k.committed[id] = committed{index: g.Applied(), term: g.Report().Term}
	}
	return k.committed[id]
}
