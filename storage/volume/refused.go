package volume

import (
	"maps"
	"sync"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// refused holds the access generations with which copysets have rejected older requests.
type refused struct {
	mu   sync.Mutex
	seen map[layout.VolumeID]layout.AccessGeneration
}

func (r *refused) note(id layout.VolumeID, seen layout.AccessGeneration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.seen == nil {
		r.seen = map[layout.VolumeID]layout.AccessGeneration{}
	}
	r.seen[id] = max(r.seen[id], seen)
}

// Refused returns the access generations with which copysets have rejected requests, where they are higher than the
// volume's current one, and forgets the others. A metaserver stores a generation before it notifies copysets, so one
// that has a lower generation has lost metadata.
func (c *Client) Refused(present func(layout.VolumeID) layout.AccessGeneration) map[layout.VolumeID]layout.AccessGeneration {
	c.refused.mu.Lock()
	defer c.refused.mu.Unlock()
	maps.DeleteFunc(c.refused.seen, func(id layout.VolumeID, seen layout.AccessGeneration) bool { return seen <= present(id) })
	return maps.Clone(c.refused.seen)
}
