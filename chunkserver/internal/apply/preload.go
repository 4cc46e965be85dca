package apply

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
)

// Preload starts loading the extent maps that entries will change. Called when they are appended, it lets the index be
// read during the sync of the log, so that the applier does not wait for it. It does not block, and the entries need
// never be committed. The same goes for blocks that they change in part, unless these were probed just before.
func (c *Content) Preload(entries []*raftpb.Entry, probed bool) {
	store := c.Store()
	if store == nil {
		return
	}
	for _, e := range entries {
		switch ch, off, n, ok := copyset.RangeOf(e.GetData()); {
		case !ok || e.GetType() != raftpb.EntryNormal:
		case probed:
			store.Preload(ch, off, n)
		default:
			store.PreloadWrite(ch, off, n)
		}
	}
}
