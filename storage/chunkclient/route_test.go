package chunkclient

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// site is a router and three chunkservers in a simulated network. Chunkserver 1 leads the only copyset.
type site struct {
	t       *testing.T
	router  *Router
	client  *simnet.Node
	servers map[layout.ChunkserverID]*simnet.Node
	// writes counts those that the leader has received, relays the requests for a relay, and dials the router's dials.
	writes, relays, dials atomic.Int64
	// disk is how long the leader stops reading for each write.
	disk time.Duration
}

func siteAddress(id layout.ChunkserverID) string { return fmt.Sprintf("10.0.0.%d:1", id) }

func newSite(t *testing.T) *site {
	s := &site{t: t, client: simnet.Current().NewNode("10.0.0.9"), servers: map[layout.ChunkserverID]*simnet.Node{}}
	d := Directory{Members: map[layout.CopysetID][]layout.ChunkserverID{1: {1, 2, 3}}, Addresses: map[layout.ChunkserverID]string{}}
	for _, id := range d.Members[1] {
		d.Addresses[id] = siteAddress(id)
		s.serve(id)
	}
	s.router = NewRouter(Options{Identity: s.identity(func(ctx context.Context, d *net.Dialer, address string) (net.Conn, error) {
		s.dials.Add(1)
		return s.client.Dial(ctx, d, address)
	})})
	t.Cleanup(s.router.Close)
	s.router.SetDirectory(d)
	s.router.Broken()
	s.write(1 << 19)
	time.Sleep(2 * time.Second)
	s.writes.Store(0)
	s.dials.Store(0)
	return s
}

func (s *site) identity(dial func(context.Context, *net.Dialer, string) (net.Conn, error)) *trust.Identity {
	id, err := trust.Open(s.t.TempDir(), trust.Chunkserver, nil)
	if err != nil {
		s.t.Fatal(err)
	}
	id.SetDialer(dial)
	return id
}

// serve starts a chunkserver that believes that its links to the others are good.
func (s *site) serve(self layout.ChunkserverID) {
	node := simnet.Current().NewNode(fmt.Sprint("10.0.0.", uint64(self)), 1)
	s.servers[self] = node
	lis, err := network.Listen(siteAddress(self))
	if err != nil {
		s.t.Fatal(err)
	}
	e := &echo{answer: func(r *chunkv1.Request) *chunkv1.Response {
		if self != 1 {
			return &chunkv1.Response{Status: chunkv1.Status_STATUS_NOT_LEADER, Leader: 1}
		}
		if r.GetOp() == chunkv1.Op_OP_WRITE {
			s.writes.Add(1)
			time.Sleep(s.disk)
		}
		return &chunkv1.Response{Status: chunkv1.Status_STATUS_OK, Data: make([]byte, r.GetLength())}
	}}
	server := stream.NewServer(lis, stream.Config{
		Self: self, Identity: s.identity(node.Dial), Services: map[stream.Purpose]stream.Service{stream.Chunk: {Max: 8 << 20, Serve: e.do}},
		Peer: func(id layout.ChunkserverID) (string, *stream.Contact) {
			s.relays.Add(1)
			contact := &stream.Contact{}
			contact.Made(&stream.Conn{})
			return siteAddress(id), contact
		},
	})
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = server.Run(ctx) })
	s.t.Cleanup(func() {
		cancel()
		running.Wait()
	})
}

// write returns how long a write has taken.
func (s *site) write(size int) time.Duration {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	began := time.Now()
	if _, err := s.router.Do(ctx, &chunkwire.Request{Op: chunkwire.Write, Copyset: 1, Seq: 1, Data: make([]byte, size)}, nil); err != nil {
		s.t.Fatal(err)
	}
	return time.Since(began)
}

// writeFor sends small and large writes alternately, and returns the longest time that one has taken.
func (s *site) writeFor(d time.Duration) (longest time.Duration) {
	s.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		longest = max(longest, s.write(4096), s.write(chunkwire.LargeMin))
	}
	return longest
}

func (s *site) relayed() bool {
	s.router.mu.RLock()
	defer s.router.mu.RUnlock()
	return s.router.mu.links[1].Link.(*routes).relayed.Load() != nil
}

func (s *site) toLeader(from, to *simnet.Node) bool { return from == s.client && to == s.servers[1] }

// TestRelay: writes continue whatever happens to the link to the leader, and return to that link without a retry.
func TestRelay(t *testing.T) {
	for _, fault := range simnet.Faults {
		t.Run(string(fault), func(t *testing.T) {
			if testing.Short() && fault != simnet.LargePackets && fault != simnet.Slow {
				t.Skip("long test: run make test-long")
			}
			simnet.Test(t, func(t *testing.T) {
				s := newSite(t)
				simnet.Current().Impair(s.toLeader, fault, 1)
				if longest := s.writeFor(time.Minute); longest > 3500*time.Millisecond {
					t.Errorf("a write took %v", longest)
				}

				simnet.Current().Heal()
				time.Sleep(time.Second)
				before := s.router.Stats().Retries
				s.writeFor(linkquality.RecoveryTime + 10*time.Second)
				if after := s.router.Stats().Retries; s.relayed() || after != before {
					t.Errorf("relayed: %v; the retries went from %+v to %+v", s.relayed(), before, after)
				}
			})
		})
	}
}

// TestRelayFails: the other member takes over from a relay that hangs, and the direct link is reported throughout.
func TestRelayFails(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		s := newSite(t)
		simnet.Current().Cut(s.client, s.servers[1])
		simnet.Current().Cut(s.servers[3], s.servers[1])
		s.writeFor(10 * time.Second)
		if b := s.router.Broken(); len(b) != 1 || !b[1].Relayed {
			t.Errorf("the report is %+v", b)
		}

		s.servers[2].SetIsolated(true)
		simnet.Current().Heal()
		simnet.Current().Cut(s.client, s.servers[1])
		if longest := s.writeFor(10 * time.Second); longest > 6*time.Second {
			t.Errorf("a write took %v", longest)
		}

		s.servers[3].Kill()
		time.Sleep(5 * time.Second)
		if b := s.router.Broken(); len(b) != 3 || b[1].Relayed {
			t.Errorf("without a relay, the report is %+v", b)
		}
	})
}

// TestDeadLargeStream: without any relay, confirmations on the small stream keep no call waiting on a dead large one.
func TestDeadLargeStream(t *testing.T) {
	const size = chunkwire.LargeMin
	for name, c := range map[string]struct {
		request chunkwire.Request
		limit   time.Duration
	}{
		"read":  {chunkwire.Request{Op: chunkwire.Read, Copyset: 1, Length: size}, 4 * time.Second},
		"write": {chunkwire.Request{Op: chunkwire.Write, Copyset: 1, Seq: 1, Data: make([]byte, size)}, 5500 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Test(t, func(t *testing.T) {
				s := newSite(t)
				simnet.Current().Impair(func(from, _ *simnet.Node) bool { return from == s.client }, simnet.LargePackets, 1)
				began := time.Now()
				var a Attempt
				s.router.Begin(&a, &c.request, make([]byte, c.request.Length))
				_, final, err := a.Wait(t.Context(), nil)
				if took := time.Since(began); final || err != nil || took > c.limit {
					t.Errorf("after %v: final: %v, error: %v", took, final, err)
				}
			})
		})
	}
}

// TestFewSearches: a dead chunkserver costs one dial per member and pause, and a client without a network none.
func TestFewSearches(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.servers[1].Kill()
		time.Sleep(time.Minute)
		if n := s.relays.Load(); n == 0 || n > 2*int64(time.Minute/searchPauseMax+3) {
			t.Errorf("%d requests for a relay", n)
		}

		s.client.SetIsolated(true)
		time.Sleep(10 * time.Second)
		for _, urgent := range []bool{false, true} {
			if c := s.router.candidates(1, urgent); len(c) > 0 {
				t.Errorf("an isolated client tries %v", c)
			}
		}
	})
}

// TestFullLinkNeedsNoRelay: writes that take seconds on a slow link are sent once, and directly.
func TestFullLinkNeedsNoRelay(t *testing.T) {
	testenv.Slow(t)
	simnet.Test(t, func(t *testing.T) {
		s := newSite(t)
		simnet.Current().Impair(func(from, _ *simnet.Node) bool { return from == s.client }, simnet.Slow, 1)
		const writes = 4
		for range writes {
			s.write(4 << 20)
		}
		if s.writes.Load() != writes || s.dials.Load() != 0 {
			t.Errorf("%d writes, %d dials", s.writes.Load(), s.dials.Load())
		}
	})
}

// TestUselessRelays: if the leader keeps falling silent on all routes, relays are tried ever more rarely.
func TestUselessRelays(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		s := newSite(t)
		for range 20 {
			s.servers[1].SetPaused(true)
			time.Sleep(2500 * time.Millisecond)
			s.servers[1].SetPaused(false)
			time.Sleep(3 * time.Second)
		}
		if dials := s.dials.Load(); dials == 0 || dials > 20 {
			t.Errorf("%d dials", dials)
		}
	})
}

// TestSlowDiskNeedsNoRelay: a leader that stops reading a stream is not mistaken for a slow network.
func TestSlowDiskNeedsNoRelay(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.disk = 10 * time.Second
		s.write(1 << 19)
		if s.writes.Load() != 1 || s.dials.Load() != 0 {
			t.Errorf("%d writes, %d dials", s.writes.Load(), s.dials.Load())
		}
	})
}
