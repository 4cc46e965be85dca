package cluster

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// link is the way from a gateway to a chunkserver: one connection at a time.
type link struct {
	cl   *Cluster
	gw   *Gateway
	at   layout.ChunkserverID
	Wire *wire
	made uint64 // connections
}

// wire is one connection of a link. When it breaks, its requests may still be in the socket of the chunkserver.
type wire struct {
	Up, down *stream
	calls    map[*chunkclient.Call]uint64 // the unanswered ones, numbered
	sent     uint64
}

// ErrBroken is the error of calls whose connection broke.
var ErrBroken = errors.New("the connection broke")

// dial implements chunkclient.Options.Dial. The address of a chunkserver is its number.
func (gw *Gateway) dial(address string) (chunkclient.Link, error) {
	at, err := strconv.Atoi(address)
	if err != nil {
		return nil, err
	}
	l := &link{cl: gw.cl, gw: gw, at: layout.ChunkserverID(at)}
	gw.cl.Mu.Lock()
	defer gw.cl.Mu.Unlock()
	l.connectLocked()
	gw.Links[at-1] = l
	return l, nil
}

func (l *link) connectLocked() {
	l.made++
	key := l.made<<16 | uint64(l.gw.ID)<<8 | uint64(l.at)
	l.Wire = &wire{l.cl.stream(key<<1, l.cl.Servers[l.at-1]), l.cl.stream(key<<1|1, &l.gw.process), map[*chunkclient.Call]uint64{}, 0}
}

// The time that a message takes between a gateway and a chunkserver.
const hopMin, hopMax = 20 * time.Microsecond, 900 * time.Microsecond

// Start implements chunkclient.Link. It blocks while the gateway is suspended. If that lasts longer than lateMax, the
// chunkserver closes the connection (rule 8).
func (l *link) Start(c *chunkclient.Call) {
	if c.Request.Op == chunkwire.ConfirmLeader { // never confirmed, so that a request without a response is retried
		c.Finish(nil, chunkwire.Result{Status: chunkwire.Invalid}, nil)
		return
	}
	cl := l.cl
	stamped := cl.Now()
	l.gw.Awake()
	if cl.Now()-stamped > lateMax {
		c.Finish(nil, chunkwire.Result{}, ErrBroken)
		return
	}
	r := clone(&c.Request)
	cl.Mu.Lock()
	defer cl.Mu.Unlock()
	key := uint64(r.Seq)<<16 | uint64(r.Copyset)<<8 | uint64(l.at)
	if cl.opts.Bug.confirms(r) {
		c.Finish(nil, chunkwire.Result{Status: chunkwire.OK, Fence: r.Fence}, nil)
		return
	}
	if r.Op != chunkwire.Raise && r.Seq != 0 && r.Chunk.Volume < l.gw.placement.CopyID() {
		cl.Stats.Asked++
		if cl.opts.Bug == RelocatedUnasked {
			c.Finish(nil, chunkwire.Result{Status: chunkwire.Sealed}, nil)
			return
		}
	}
	cl.sentLocked(r)
	wire := l.Wire
	wire.sent++
	wire.calls[c] = wire.sent
	fate := cl.Draw(key)
	if cl.Plan.lossy && fate%loseOneIn == 0 {
		return
	}
	wire.Up.sendLocked(cl.Between(hopMin, hopMax, key), func() {
		cl.Mu.Lock()
		defer cl.Mu.Unlock()
		cl.Copysets[r.Copyset-1].serveLocked(l.at, r, func(data []byte, resp chunkwire.Result) {
			if cl.Plan.lossy && fate%loseOneIn == 1 {
				return
			}
			wire.down.sendLocked(cl.Between(commitMin, commitMax, key)+cl.Between(hopMin, hopMax, key+1), func() {
				cl.Mu.Lock()
				_, open := wire.calls[c]
				delete(wire.calls, c)
				cl.Mu.Unlock()
				if open {
					c.Finish(data, resp, nil)
				}
			})
		})
	})
}

// loseOneIn: one request in so many is lost, and one answer in so many.
const loseOneIn = 400

// Close implements chunkclient.Link.
func (l *link) Close() { l.Fail(chunkclient.ErrClosed) }

// Fail breaks the connection. All pending calls fail, and the next one uses a new connection.
func (l *link) Fail(err error) {
	l.cl.Mu.Lock()
	calls := l.Wire.calls
	l.Wire.calls = map[*chunkclient.Call]uint64{}
	l.Wire.Up.cut, l.Wire.down.cut = true, true
	l.connectLocked()
	l.cl.Mu.Unlock()
	for _, c := range inOrder(calls) {
		c.Finish(nil, chunkwire.Result{}, err)
	}
}

// inOrder returns the keys of a map in the order of their values, so that a seed does the same each time.
func inOrder[K comparable, V cmp.Ordered](m map[K]V) []K {
	return slices.SortedFunc(maps.Keys(m), func(a, b K) int { return cmp.Compare(m[a], m[b]) })
}
