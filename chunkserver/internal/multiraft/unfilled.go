package multiraft

import (
	"errors"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// FillOf returns the number of a volume's last REBASE or LOSE in a group, and whether that has started a fill which has
// not ended.
func FillOf(g *Group, v layout.VolumeID) (number uint64, unfilled bool) {
	return g.content.View().Fill(v)
}

// failedRead returns the reply to a read that the store has failed with err.
//
// A fill may end between the read and this call. So a block counts as lost only if the volume has a plain lost base now.
// Otherwise the client tries again.
func (g *Group) failedRead(v layout.VolumeID, a *Access, err error) Reply {
	if !errors.Is(err, blockstore.ErrLost) {
		return storeReply(err)
	}
	bases := g.content.Store().History().Bases(v, 0)
	if r := g.readable(v, a); !served(r) {
		return r
	}
	if n := len(bases); n > 0 && bases[n-1].Lost() && !bases[n-1].Unfilled() {
		return storeReply(err)
	}
	number, _ := FillOf(g, v)
	return Reply{Status: Done, Outcome: copyset.Outcome{Code: copyset.Unfilled, Cut: number}}
}
