package raftnode

import (
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
)

// ConfirmLeader tells a client whether its pending requests are still worth waiting for. A leader replies Busy if it has
// pending proposals, and otherwise Done. It does not block, and guarantees nothing about the data.
//
// A leader that loses its quorum steps down and fails its proposals, but only if its worker runs. One whose worker has
// missed its ticks for an election timeout may have been replaced, and replies NotReady.
func (n *Node) ConfirmLeader() Reply {
	if r, ok := n.CanPropose(); !ok {
		return r
	}
	a := n.w.all
	if a.now()-time.Duration(n.heard.Load()) > time.Duration(a.cfg.ElectionTicks)*a.cfg.Tick {
		return Reply{Status: NotReady}
	}
	if count, _ := n.Waiting(); count > 0 {
		return Reply{Status: Busy}
	}
	return Reply{Status: Done, Outcome: copyset.Outcome{Code: copyset.OK}}
}
