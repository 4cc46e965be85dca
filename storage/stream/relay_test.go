package stream

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// relayed is a closed cluster with a gateway, the relay 2 and the target 3.
type relayed struct {
	cluster               *trusttest.Cluster
	gateway               *trust.Identity
	client, relay, target *simnet.Node
	server                *Server // of the relay
	contact               Contact // of the relay with the target
}

var (
	viaRelay = Relay{Address: "10.0.0.2:1"}
	toTarget = Hello{Purpose: Chunk, Cluster: testCluster, To: 3}
)

func newRelayed(t *testing.T, encrypt bool, service Service) *relayed {
	r := &relayed{cluster: trusttest.Closed(t), client: simnet.Current().NewNode("10.0.0.1")}
	r.cluster.State.EncryptData = encrypt
	r.gateway = r.cluster.Machine(t, trust.Gateway)
	r.gateway.SetDialer(r.client.Dial)
	r.contact.Made(&Conn{})
	r.target, _ = r.serve(t, Config{Self: 3, Services: map[Purpose]Service{Chunk: service}})
	r.relay, r.server = r.serve(t, Config{Self: 2, Peer: func(id layout.ChunkserverID) (string, *Contact) {
		if id != 3 {
			return "", nil
		}
		return "10.0.0.3:1", &r.contact
	}})
	return r
}

func (r *relayed) serve(t *testing.T, cfg Config) (*simnet.Node, *Server) {
	ip := fmt.Sprintf("10.0.0.%d", cfg.Self)
	node := simnet.Current().NewNode(ip, 1)
	lis, err := network.Listen(ip + ":1")
	if err != nil {
		t.Fatal(err)
	}
	cfg.Cluster = testCluster
	cfg.Identity = r.cluster.Machine(t, trust.Chunkserver)
	cfg.Identity.SetDialer(node.Dial)
	s := NewServer(lis, cfg)
	var wg sync.WaitGroup
	wg.Go(func() { _ = s.Run(t.Context()) })
	t.Cleanup(wg.Wait)
	return node, s
}

func (r *relayed) dial(t *testing.T, take func([]byte) error) *running {
	c, err := viaRelay.Dial(t.Context(), r.gateway, toTarget, testMax)
	if err != nil {
		t.Fatal(err)
	}
	return run(t, c, take)
}

// TestRelayCarriesBatches: a relayed stream survives being idle, and its end frees the relay.
func TestRelayCarriesBatches(t *testing.T) {
	for _, encrypt := range []bool{false, true} {
		simnet.Test(t, func(t *testing.T) {
			r := newRelayed(t, encrypt, Service{Max: testMax, LateMax: 4 * tick, Serve: echo})
			simnet.Current().Cut(r.client, r.target)
			got := make(chan []byte, 1)
			c := r.dial(t, func(b []byte) error { got <- bytes.Clone(b); return nil })
			for _, n := range []int{1, 1 << 20} {
				time.Sleep(2 * relayWait)
				c.put(patterned(n))
				c.Flush()
				if b := <-got; !bytes.Equal(b, patterned(n)) {
					t.Fatalf("%d bytes became %d others", n, len(b))
				}
			}

			r.client.SetIsolated(true)
			time.Sleep(2*relayWait + tick)
			if n := r.server.relays.Load(); n != 0 || (c.cipher != nil) != encrypt {
				t.Errorf("%d relays are left; the cipher is %v", n, c.cipher)
			}
		})
	}
}

// TestRelayWaitsForSlowDisk: a target that stops reading keeps its stream, although the relay cannot write to it.
func TestRelayWaitsForSlowDisk(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		taken := make(chan int, 16)
		r := newRelayed(t, false, Service{Max: testMax, Serve: func(ctx context.Context, c *Conn) {
			_ = c.Run(ctx, &lines{}, func(b []byte) error {
				if len(b) == 1 {
					time.Sleep(4 * relayWait)
				}
				taken <- len(b)
				return nil
			}, nil)
		}})
		c := r.dial(t, nil)
		c.put(patterned(1))
		c.Flush()
		time.Sleep(tick)
		for range 8 {
			c.put(patterned(1 << 20))
		}
		c.Flush()
		time.Sleep(5 * relayWait)
		if n := r.server.relays.Load(); n != 1 || len(taken) != 9 {
			t.Errorf("%d relays are left, and %d batches were taken", n, len(taken))
		}
	})
}

// TestRelayDeliversNothingLate: the target refuses a batch that was held up anywhere on its way through a relay.
func TestRelayDeliversNothingLate(t *testing.T) {
	for name, pause := range map[string]func(*relayed){
		"before the relay": func(r *relayed) { simnet.Current().Cut(r.client, r.relay) },
		"in the relay":     func(r *relayed) { r.relay.SetIsolated(true) },
		"after the relay":  func(r *relayed) { simnet.Current().Cut(r.relay, r.target) },
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Test(t, func(t *testing.T) {
				ended := make(chan error, 1)
				r := newRelayed(t, false, Service{Max: testMax, LateMax: 4 * tick, Serve: func(ctx context.Context, c *Conn) {
					ended <- c.Run(ctx, &lines{}, func([]byte) error { return errors.New("it was taken") }, nil)
				}})
				c := r.dial(t, nil)
				time.Sleep(2 * tick)
				pause(r)
				c.put(patterned(10))
				c.Flush()
				time.Sleep(4*tick + time.Millisecond)
				simnet.Current().Heal()
				r.relay.SetIsolated(false)
				if err := <-ended; !errors.Is(err, errLate) {
					t.Error(err)
				}
			})
		})
	}
}

func TestRelayRefusals(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		r := newRelayed(t, false, Service{Max: testMax, Serve: echo})
		expect := func(what string, via Relay, id *trust.Identity, h Hello, want Code) {
			t.Helper()
			c, err := via.Dial(t.Context(), id, h, testMax)
			if err == nil {
				c.Close()
			}
			refused, _ := errors.AsType[*RefusedError](err)
			if err == nil && want != Accepted || err != nil && (refused == nil || refused.Code != want) {
				t.Errorf("%s: the error is %v, want the code %d", what, err, want)
			}
		}
		urgent := Relay{Address: viaRelay.Address, Urgent: true}
		expect("no certificate", viaRelay, nil, toTarget, Forbidden)
		expect("a server without relays", Relay{Address: "10.0.0.3:1"}, r.gateway, toTarget, BadFlags)
		expect("another cluster", viaRelay, r.gateway, Hello{Purpose: Chunk, To: 3}, BadCluster)
		expect("an unknown target", viaRelay, r.gateway, Hello{Purpose: Chunk, Cluster: testCluster, To: 4}, BadChunkserver)
		expect("raft", viaRelay, r.cluster.Machine(t, trust.Chunkserver), Hello{Purpose: RaftData, Cluster: testCluster, From: 4, To: 3}, BadPurpose)

		r.server.relays.Add(relaysMax)
		expect("too many", viaRelay, r.gateway, toTarget, NotReady)
		r.server.relays.Add(-relaysMax)

		r.contact.late()
		expect("an impaired link", viaRelay, r.gateway, toTarget, NotReady)
		expect("an impaired link, urgent", urgent, r.gateway, toTarget, Accepted)

		r.target.Kill()
		expect("a target that has just died", urgent, r.gateway, toTarget, NotReady)
		r.target.Revive()
		r.contact.Lost(errSilent)
		time.Sleep(downAfter)
		expect("a link that is down", urgent, r.gateway, toTarget, NotReady)
	})
}
