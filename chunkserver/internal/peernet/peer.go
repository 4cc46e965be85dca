package peernet

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// routeTick is the period of a router's ticks while it has routes.
const routeTick = 100 * time.Millisecond

// peer is the connections to one chunkserver. control and data are always maintained. The other data streams are
// opened when they are first needed, because most pairs of a large cluster share only one copyset.
type peer struct {
	net           *Net
	id            layout.ChunkserverID
	address       string
	contact       stream.Contact
	control, data *link
	bulk          *grpc.ClientConn
	// idleReviews counts the reviews since the chunkserver was last needed.
	idleReviews atomic.Int32
	// smallOnly is when a probe last lost its large packets, or nil.
	smallOnly atomic.Pointer[time.Time]
	// mu is taken before the lock of a link. It makes routing and queueing one step.
	mu struct {
		sync.Mutex
		router  router
		links   [dataStreams]*link // data, and the others
		queued  [dataStreams]queued
		timer   *time.Timer
		ticking bool
		closed  bool
	}
}

func newPeer(n *Net, id layout.ChunkserverID, address string, bulk *grpc.ClientConn) *peer {
	p := &peer{net: n, id: id, address: address, bulk: bulk}
	p.control = p.newLink(stream.RaftControl).begin((*link).run)
	p.data = p.newLink(stream.RaftData)
	p.data.main = true
	p.data.begin((*link).run)
	p.mu.router = newRouter(p)
	p.mu.links[0] = p.data
	return p
}

func (p *peer) newLink(purpose stream.Purpose) *link {
	return &link{net: p.net, to: p.id, address: p.address, purpose: purpose, contact: &p.contact}
}

func (p *peer) close() {
	p.mu.Lock()
	p.mu.closed = true
	if p.mu.timer != nil {
		p.mu.timer.Stop()
	}
	for _, l := range p.mu.links {
		if l != nil {
			l.cancel()
		}
	}
	p.mu.Unlock()
	p.control.cancel()
	_ = p.bulk.Close() // nothing is lost with it
}

// send queues messages.
func (p *peer) send(msgs []multiraft.Message) {
	var control queued
	routed := false
	for i := range msgs {
		if ordered(&msgs[i]) {
			routed = true
		} else {
			control |= p.control.add(&msgs[i])
		}
	}
	p.control.start(control)
	if !routed {
		return
	}
	p.route(func(r *router) {
		for i := range msgs {
			if ordered(&msgs[i]) {
				r.send(&msgs[i])
			}
		}
	})
}

// received looks at the messages from the chunkserver for responses to entries. It returns the number of rejections.
func (p *peer) received(msgs []multiraft.Message) (rejections uint64) {
	isResponse := func(m multiraft.Message) bool { return m.Raft.GetType() == raftpb.MsgAppResp }
	if !slices.ContainsFunc(msgs, isResponse) {
		return 0
	}
	p.route(func(r *router) {
		for i := range msgs {
			switch m := &msgs[i]; {
			case !isResponse(*m):
			case m.Raft.GetReject():
				rejections++
			default:
				r.acknowledged(m)
			}
		}
	})
	return rejections
}

// route calls f under the lock, and then starts the links that got messages.
func (p *peer) route(f func(*router)) {
	p.mu.Lock()
	f(&p.mu.router)
	if !p.mu.ticking && !p.mu.closed && len(p.mu.router.routes) > 0 {
		p.mu.ticking = true
		p.mu.timer = time.AfterFunc(routeTick, p.tick)
	}
	links, queued := p.mu.links, p.mu.queued
	clear(p.mu.queued[:])
	p.mu.Unlock()
	for s, q := range queued {
		links[s].start(q)
	}
}

func (p *peer) tick() {
	p.route(func(r *router) {
		p.mu.ticking = false
		r.tick()
	})
}

// open implements outlets. The caller holds mu.
func (p *peer) open(s int) bool {
	l := p.mu.links[s]
	switch {
	case s == 0 || l != nil && l.conn.Load() != nil:
		return true
	case !p.mu.closed && (l == nil || l.ended.Load()):
		p.mu.links[s] = p.newLink(stream.RaftData).begin((*link).runOnce)
	}
	return false
}

// put implements outlets. The caller holds mu.
func (p *peer) put(s int, m *multiraft.Message) { p.mu.queued[s] |= p.mu.links[s].add(m) }
