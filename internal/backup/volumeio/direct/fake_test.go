package direct

import (
	"bytes"
	"context"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const block = layout.BlockSize

// lostBlock is the value of a block that was lost in a salvage.
const lostBlock = 0xff

// place is a block of a chunk.
type place struct{ chunk, offset uint32 }

// content has the byte with which each allocated block is filled.
type content map[place]byte

// version is a snapshot in the fake cluster.
type version struct {
	m      *layout.Map
	blocks content
}

// world is a cluster of the chunkservers "1" to "4", of which voters have every copyset. The last voter leads.
type world struct {
	*Cluster
	servers map[string]*fakeServer

	mu       sync.Mutex
	voters   []uint64
	noRoutes bool
	share    uint32
	versions map[uint64]version
	volume   content
	requests []chunkwire.Request
	// refuse returns the status of a request.
	refuse func(*chunkwire.Request) chunkwire.Status
}

// fakeServer is a chunkserver.
type fakeServer struct {
	chunkv1.UnimplementedVersionsServer
	w            *world
	id           uint64
	listener     *bufconn.Listener
	hung, lags   atomic.Bool
	reads, diffs atomic.Int64
	// end is that of the last comparison.
	end atomic.Uint32
	// load is that of hosts, in percent. slow is how long each read takes, one at a time.
	load, slow atomic.Int64
	disk       chan struct{}
}

// inWorld runs f with a fake clock.
func inWorld(t *testing.T, f func(*testing.T, *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{servers: map[string]*fakeServer{}, voters: []uint64{1, 2, 3}, versions: map[uint64]version{}, volume: content{}}
		for id := range uint64(4) {
			s := &fakeServer{w: w, id: id + 1, listener: bufconn.Listen(1 << 20), disk: make(chan struct{}, 1)}
			w.servers[address(s.id)] = s
			g := grpc.NewServer()
			chunkv1.RegisterVersionsServer(g, s)
			go g.Serve(s.listener) //nolint:errcheck // Stop ends it
			defer g.Stop()
		}
		w.Cluster = newCluster(Options{Routes: w.routes}, func(address string) (chunkclient.Link, error) { return w.servers[address], nil },
			grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
				return w.servers[address].listener.DialContext(ctx)
			}), plaintext)
		defer w.Close()
		f(t, w)
	})
}

func address(id uint64) string { return layout.ChunkserverID(id).String() }

func (w *world) set(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) server(id uint64) *fakeServer { return w.servers[address(id)] }

func (w *world) routes(ctx context.Context, q *metav1.ShowRoutesRequest) (*metav1.ShowRoutesReply, error) {
	w.mu.Lock()
	voters, down := w.voters, w.noRoutes
	share := w.share
	w.mu.Unlock()
	if down {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	out := &metav1.ShowRoutesReply{Addresses: map[uint64]string{}}
	var readers []string
	for _, id := range voters {
		out.Addresses[id], readers = address(id), append(readers, address(id))
	}
	for _, c := range q.GetCopysets() {
		out.Copysets = append(out.Copysets, &metav1.CopysetRoute{Copyset: c, Voters: voters, Readers: readers, BackupSharePercent: share})
	}
	return out, nil
}

// snapshot adds a version whose blocks have the given values, by their numbers in the volume.
func (w *world) snapshot(t *testing.T, m *layout.Map, blocks map[int64]byte) *Snapshot {
	t.Helper()
	v := version{m, content{}}
	n := uint64(0)
	for i, value := range blocks {
		e, _ := m.Locate(i*block, 1)
		v.blocks[place{e.Chunk.Index, e.Offset}] = value
	}
	w.set(func() {
		n = uint64(len(w.versions) + 1)
		w.versions[n] = v
	})
	s, err := w.Snapshot(VersionMessage(m, n))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// find returns the blocks that a copyset has in a version.
func (s *fakeServer) find(ctx context.Context, copyset, n uint64) (content, error) {
	if s.hung.Load() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	s.w.mu.Lock()
	defer s.w.mu.Unlock()
	v, ok := s.w.versions[n]
	switch {
	case !slices.Contains(s.w.voters, s.id):
		return nil, status.Error(codes.Unavailable, "no peer here")
	case n == 0:
		return content{}, nil
	case !ok || s.lags.Load() || !slices.Contains(v.m.Copysets(), layout.CopysetID(copyset)):
		return nil, status.Error(codes.NotFound, "no version")
	}
	out := content{}
	for p, value := range v.blocks {
		if c, _ := v.m.Copyset(p.chunk); uint64(c) == copyset {
			out[p] = value
		}
	}
	return out, nil
}

func (s *fakeServer) ReadVersion(ctx context.Context, q *chunkv1.ReadVersionRequest) (*chunkv1.ReadVersionReply, error) {
	blocks, err := s.find(ctx, q.GetCopyset(), q.GetVersion())
	if err != nil {
		return nil, err
	}
	s.reads.Add(1)
	s.disk <- struct{}{}
	time.Sleep(time.Duration(s.slow.Load()))
	<-s.disk
	out := &chunkv1.ReadVersionReply{}
	for off := q.GetOffset(); off < q.GetOffset()+q.GetLength(); off += block {
		value := blocks[place{q.GetChunk(), off}]
		if value == lostBlock {
			return nil, status.Error(codes.FailedPrecondition, "lost")
		}
		out.Data = append(out.Data, bytes.Repeat([]byte{value}, block)...)
	}
	out.Crcs = layout.AppendCRCs(nil, out.GetData(), 0)
	return out, nil
}

// DiffVersions responds with as few chunks as it may.
func (s *fakeServer) DiffVersions(ctx context.Context, q *chunkv1.DiffVersionsRequest) (*chunkv1.DiffVersionsReply, error) {
	from, err := s.find(ctx, q.GetCopyset(), q.GetFrom())
	if err != nil {
		return nil, err
	}
	to, err := s.find(ctx, q.GetCopyset(), q.GetTo())
	if err != nil {
		return nil, err
	}
	s.diffs.Add(1)
	s.end.Store(q.GetEnd())
	for p := range from {
		to[p] += 0
	}
	out := &chunkv1.DiffVersionsReply{Next: replicas.NoChunk}
	for p, value := range to {
		switch {
		case p.chunk < q.GetFirst() || value == from[p] && value != lostBlock:
		case p.chunk < q.GetLeast():
			out.Changes = append(out.Changes, &chunkv1.ChangedBlocks{Chunk: p.chunk, Offset: p.offset, Length: block, Allocated: value != 0, Lost: value == lostBlock})
		default:
			out.Next = min(out.Next, p.chunk)
		}
	}
	return out, nil
}

func (s *fakeServer) Pace(ctx context.Context, _ *chunkv1.PaceRequest) (*chunkv1.PaceReply, error) {
	if s.hung.Load() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return &chunkv1.PaceReply{LoadPercent: uint32(s.load.Load())}, nil
}

// Start implements chunkclient.Link.
func (s *fakeServer) Start(c *chunkclient.Call) {
	if c.Request.Op == chunkwire.ConfirmLeader { // never confirmed, so that a request without a response is retried
		c.Finish(nil, chunkwire.Result{Status: chunkwire.Invalid}, nil)
		return
	}
	if !s.hung.Load() {
		c.Finish(nil, s.apply(&c.Request), nil)
	}
}

func (s *fakeServer) apply(q *chunkwire.Request) chunkwire.Result {
	w := s.w
	w.mu.Lock()
	defer w.mu.Unlock()
	switch leader := w.voters[len(w.voters)-1]; {
	case !slices.Contains(w.voters, s.id):
		return chunkwire.Result{Status: chunkwire.NoSuchCopyset}
	case s.id != leader:
		return chunkwire.Result{Status: chunkwire.NotLeader, Leader: layout.ChunkserverID(leader)}
	case q.Op == chunkwire.Write && layout.VerifyBlocks(q.Data, q.CRCs) >= 0:
		return chunkwire.Result{Status: chunkwire.Invalid}
	}
	w.requests = append(w.requests, *q)
	if w.refuse != nil && w.refuse(q) != chunkwire.OK {
		return chunkwire.Result{Status: w.refuse(q)}
	}
	for at := uint32(0); at < q.Length; at += block {
		p := (place{q.Chunk.Index, q.Offset + at})
		if q.Op == chunkwire.Write {
			w.volume[p] = q.Data[at]
		} else {
			delete(w.volume, p)
		}
	}
	return chunkwire.Result{Status: chunkwire.OK}
}

// Close implements chunkclient.Link.
func (s *fakeServer) Close() {}
