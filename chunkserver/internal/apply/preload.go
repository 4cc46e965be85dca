package apply

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
)

// Preload starts loading the extent maps that entries will change. Called when they are appended, it lets the index be
// read during the sync of the log, so that the applier does not wait for it. It does not block, and the entries need
// never be committed.
func (c *Content) Preload(entries []*raftpb.Entry) {
	store := c.Store()
	if store == nil {
		return
	}
	for _, e := range entries {
		if ch, off, n, ok := copyset.RangeOf(e.GetData()); ok && e.GetType() == raftpb.EntryNormal {
			store.Preload(ch, off, n)
		}
	}
}
