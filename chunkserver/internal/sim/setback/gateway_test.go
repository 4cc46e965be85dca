package setback

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// gateway has the product's clients of copysets and of the metaserver. The sessions of hosts are left out: a host wants what it asks for until it
// has an answer or goes to the other gateway.
type gateway struct {
	t       *testing.T
	id      uint64
	meta    *metaclient.Client
	servers *servers
	router  *chunkclient.Router
	client  *volume.Client

	mu      sync.Mutex
	exports int64                     // their revision
	volumes map[uint64]*metav1.Volume // that are exported
	handles map[use]*volume.Handle
	late    []request // are on their way a second time
}

// request is a command on its way to a copyset.
type request struct {
	copyset uint64
	command copyset.Command
}

// use is a volume as a host uses it.
type use struct {
	volume uint64
	host   string
}

func newGateway(ctx context.Context, t *testing.T, wg *sync.WaitGroup, meta *metaclient.Client, s *servers, name string) *gateway {
	t.Helper()
	known := uint32(level.Newest)
	reg, err := meta.Node().RegisterGateway(ctx, &metav1.RegisterGatewayRequest{Name: name, Level: known})
	if err != nil {
		t.Fatal(err)
	}
	g := &gateway{t: t, id: reg.GetId(), meta: meta, servers: s, volumes: map[uint64]*metav1.Volume{}, handles: map[use]*volume.Handle{}}
	g.router = chunkclient.NewRouter(chunkclient.Options{Attempt: 50 * time.Millisecond, Dial: func(string) (chunkclient.Link, error) { return g, nil }})
	g.client = volume.New(g.router, g, 1<<20, nil)
	wg.Go(func() { _ = meta.WatchExports(ctx, g.id, func(e *metav1.Exports) error { g.take(e); return nil }) })
	wg.Go(func() {
		var mark []byte
		for ctx.Err() == nil {
			g.mu.Lock()
			beat := &metav1.GatewayHeartbeatRequest{Id: g.id, Level: known, History: mark, ExportsRevision: g.exports}
			g.mu.Unlock()
			for id, seen := range g.client.Refused(g.access) {
				beat.Refused = append(beat.Refused, &metav1.Refused{Volume: uint64(id), AccessGeneration: uint64(seen)})
			}
			attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
			if r, err := meta.Node().GatewayHeartbeat(attempt, beat); err == nil {
				mark = r.GetHistory()
			}
			cancel()
			select {
			case <-ctx.Done():
			case <-time.After(50 * time.Millisecond):
			}
		}
	})
	return g
}

// access returns the access generation of the exports.
func (g *gateway) access(id layout.VolumeID) layout.AccessGeneration {
	g.mu.Lock()
	defer g.mu.Unlock()
	if v := g.volumes[uint64(id)]; v != nil {
		return layout.AccessGeneration(v.GetAccessGeneration())
	}
	return layout.DeletedAccess
}

// take takes over exports.
func (g *gateway) take(e *metav1.Exports) {
	d := chunkclient.Directory{Members: map[layout.CopysetID][]layout.ChunkserverID{}, Addresses: map[layout.ChunkserverID]string{1: "all"}}
	for _, c := range e.GetCopysets() {
		d.Members[layout.CopysetID(c.GetId())] = []layout.ChunkserverID{1}
	}
	g.router.SetDirectory(d)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.exports = e.GetRevision()
	clear(g.volumes)
	for _, v := range e.GetVolumes() {
		if v.GetState() == metav1.VolumeState_VOLUME_STATE_ACTIVE {
			g.volumes[v.GetId()] = v
		}
	}
	for u, h := range g.handles {
		if v := g.volumes[u.volume]; v != nil {
			h.SetAccess(layout.AccessGeneration(v.GetAccessGeneration()))
		} else {
			h.Revoke(volume.ErrAccessRevoked)
			delete(g.handles, u)
		}
	}
}

// open returns the handle of a use, nil when the volume is not exported.
func (g *gateway) open(u use) *volume.Handle {
	g.mu.Lock()
	defer g.mu.Unlock()
	v := g.volumes[u.volume]
	if h := g.handles[u]; h != nil || v == nil {
		return h
	}
	m := &layout.Map{
		Volume: layout.VolumeID(v.GetId()), Size: int64(v.GetSize()), ChunkSize: v.GetChunkSize(), StripeUnit: v.GetStripeUnit(), StripeCount: v.GetStripeCount(),
	}
	for _, r := range v.GetRanges() {
		to := layout.Range{First: r.GetFirst(), Chunks: r.GetChunks()}
		for _, c := range r.GetCopysets() {
			to.Copysets = append(to.Copysets, layout.CopysetID(c))
		}
		m.Ranges = append(m.Ranges, to)
	}
	h := g.client.Open(m, u.host, layout.AccessGeneration(v.GetAccessGeneration()), func() volume.Proof { return wanted{} })
	h.Prepare()
	g.handles[u] = h
	return h
}

// forget has the gateway know nothing of a use any more, as one that was started again.
func (g *gateway) forget(u use) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if h := g.handles[u]; h != nil {
		h.Revoke(volume.ErrStaleEpoch)
		delete(g.handles, u)
	}
}

// wanted is the proof of a host that wants everything until it goes elsewhere.
type wanted struct{}

func (wanted) Await(context.Context) error { return nil }

// Attach implements volume.Attacher.
func (g *gateway) Attach(ctx context.Context, v layout.VolumeID, host string, had, seen layout.Epoch) (volume.Attachment, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	r, err := g.meta.Node().Attach(ctx, &metav1.AttachRequest{Gateway: g.id, Volume: uint64(v), Initiator: host, Had: uint64(had), Seen: uint64(seen)})
	return attachment(r, err)
}

// Number implements volume.Attacher.
func (g *gateway) Number(ctx context.Context, v layout.VolumeID, host string) (volume.Attachment, error) {
	r, err := g.meta.Node().Number(ctx, &metav1.NumberRequest{Gateway: g.id, Volume: uint64(v), Initiator: host})
	return attachment(r, err)
}

func attachment(r interface {
	GetInitiatorId() uint64
	GetEpoch() uint64
}, err error,
) (volume.Attachment, error) {
	switch status.Code(err) {
	case codes.OK:
		a := volume.Attachment{Initiator: layout.InitiatorID(r.GetInitiatorId()), Epoch: layout.Epoch(r.GetEpoch())}
		if with, ok := r.(*metav1.AttachReply); ok {
			a.Access = layout.AccessGeneration(with.GetAccessGeneration())
		}
		return a, nil
	case codes.NotFound, codes.FailedPrecondition:
		return volume.Attachment{}, fmt.Errorf("%w: %w", volume.ErrAccessRevoked, err)
	}
	return volume.Attachment{}, err
}

var errLink = errors.New("the link broke")

// Start implements chunkclient.Link: the request reaches the leader of its copyset. Some requests and answers are lost, and some requests come a second
// time, much later.
func (g *gateway) Start(c *chunkclient.Call) {
	if c.Request.Op == chunkwire.ConfirmLeader { // never confirmed, so that a request without a response is retried
		c.Finish(nil, chunkwire.Result{Status: chunkwire.Invalid}, nil)
		return
	}
	q := &c.Request
	cmd := copyset.Command{
		Op: copyset.Op(q.Op), Chunk: q.Chunk, Offset: q.Offset, Length: q.Length, Initiator: q.Initiator, Fence: q.Fence, Access: q.AccessGeneration,
		Seq: q.Seq, LowWater: q.LowWater, Payload: append([]byte(nil), q.Data...),
	}
	luck := rand.IntN(40)
	if luck < 3 {
		g.mu.Lock()
		g.late = append(g.late, request{uint64(q.Copyset), cmd})
		g.mu.Unlock()
	}
	if luck == 0 {
		c.Finish(nil, chunkwire.Result{}, errLink)
		return
	}
	out := g.servers.apply(uint64(q.Copyset), cmd)
	if luck == 1 {
		c.Finish(nil, chunkwire.Result{}, errLink)
		return
	}
	to := map[copyset.Code]chunkwire.Status{
		copyset.OK: chunkwire.OK, copyset.StaleFence: chunkwire.StaleFence, copyset.StaleAccess: chunkwire.StaleAccess,
		copyset.Forgotten: chunkwire.Forgotten, copyset.Invalid: chunkwire.Invalid,
	}
	c.Finish(nil, chunkwire.Result{Status: to[out.Code], Fence: out.Fence, AccessGeneration: out.Access}, nil)
}

// Close implements chunkclient.Link.
func (g *gateway) Close() {}
