package peernet

import (
	"maps"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Invariant: every chunkserver that has an address and is not lost can be reached at any time. Streams stay open only to
// the partners, with which this one shares a copyset. Any other is connected by the first message, call or relay for it,
// and disconnected when there has been none for idleMax. So no caller depends on who counts as a partner.

const (
	// reviewEvery is how often the connected chunkservers are compared with the partners.
	reviewEvery = time.Second
	// idleMax is how long the unused connections to a chunkserver that is no partner stay open.
	idleMax = 30 * time.Second
)

// SetAddresses replaces the addresses of the chunkservers, HOST:PORT each. The caller must not modify the map afterwards.
func (n *Net) SetAddresses(addresses map[layout.ChunkserverID]string) {
	n.mu.Lock()
	n.addresses.Store(&addresses)
	n.disconnectLocked(func(p *peer) bool { return p.address != addresses[p.id] })
	n.mu.Unlock()
	n.connectPartners()
}

// reach returns the connections to a chunkserver, which it opens if necessary. It returns nil if the chunkserver is
// unknown or lost. It does not block: messages wait in their queue for the first attempt to connect.
func (n *Net) reach(id layout.ChunkserverID) *peer {
	p := (*n.peers.Load())[id]
	if p == nil {
		return n.connect(id)
	}
	if p.idleReviews.Load() != 0 {
		p.idleReviews.Store(0)
	}
	return p
}

func (n *Net) connect(id layout.ChunkserverID) *peer {
	n.mu.Lock()
	defer n.mu.Unlock()
	old := *n.peers.Load()
	address := (*n.addresses.Load())[id]
	if old[id] != nil || id == n.cfg.Self || address == "" || n.lost.has(id) || n.ctx.Err() != nil {
		return old[id]
	}

	p, err := n.dial(id, address)
	if err != nil {
		n.log.Debug("invalid chunkserver address", zap.Uint64("to", uint64(id)), zap.Error(err))
		return nil
	}
	next := maps.Clone(old)
	next[id] = p
	n.peers.Store(&next)
	return p
}

// connectPartners opens the missing connections to partners, so that their links are rated before they are needed.
func (n *Net) connectPartners() {
	if h := n.host.Load(); h != nil {
		for _, id := range (*h).Partners() {
			n.reach(id)
		}
	}
}

// disconnectLocked closes the connections to the selected chunkservers. The caller holds mu.
func (n *Net) disconnectLocked(selected func(*peer) bool) {
	next := maps.Clone(*n.peers.Load())
	for id, p := range next {
		if selected(p) {
			p.close()
			delete(next, id)
		}
	}
	n.peers.Store(&next)
}

// review follows the changes of the partners until the Net is closed.
func (n *Net) review() {
	for wait.Sleep(n.ctx, reviewEvery) == nil {
		n.connectPartners()
		n.mu.Lock()
		n.disconnectLocked(func(p *peer) bool { return p.idleReviews.Add(1) > int32(idleMax/reviewEvery) })
		n.mu.Unlock()
	}
}
