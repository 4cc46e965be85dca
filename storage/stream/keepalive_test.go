package stream

import (
	"context"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

const ratedAddress = "10.0.0.1:7000"

// serveRated runs a server at ratedAddress, whose streams send the responses, and pass their batches to take. It returns the link to it.
func serveRated(t *testing.T, take func([]byte) error, responses ...[]byte) simnet.Link {
	t.Helper()
	return serveAtRated(t, Service{Max: testMax, Serve: func(ctx context.Context, c *Conn) {
		source := &lines{}
		for _, b := range responses {
			source.put(b)
		}
		_ = c.Run(ctx, source, take, nil)
	}})
}

func serveAtRated(t *testing.T, service Service) simnet.Link {
	t.Helper()
	at := netip.MustParseAddrPort(ratedAddress)
	node := simnet.Current().NewNode(at.Addr().String(), at.Port())
	lis, err := network.Listen(ratedAddress)
	if err != nil {
		t.Fatal(err)
	}
	s := NewServer(lis, Config{Cluster: testCluster, Self: good.To, Services: map[Purpose]Service{Chunk: service}})
	done := make(chan error, 1)
	go func() { done <- s.Run(t.Context()) }()
	t.Cleanup(func() { <-done })
	return func(from, to *simnet.Node) bool { return from.IsTest() && to == node }
}

func discard([]byte) error { return nil }

// dialRated opens a stream to ratedAddress.
func dialRated(t *testing.T) (*running, *Contact) {
	t.Helper()
	c, err := Dial(t.Context(), nil, ratedAddress, good, testMax)
	if err != nil {
		t.Fatal(err)
	}
	contact := &Contact{}
	contact.Made(c)
	return run(t, c, nil), contact
}

// worstWithin returns the worst quality that a link has during the next d.
func worstWithin(c *Contact, d time.Duration) (worst linkquality.Level) {
	const step = tick / 5
	for range d / step {
		time.Sleep(step)
		worst = max(worst, c.Quality())
	}
	return worst
}

// TestFullLinkIsGood: the keepalives wait for many seconds behind the batches of one direction.
func TestFullLinkIsGood(t *testing.T) {
	for _, outgoing := range []bool{true, false} {
		simnet.Test(t, func(t *testing.T) {
			var responses [][]byte
			load := slices.Repeat([][]byte{patterned(3 << 20)}, 4) // each for 2.5 s
			if !outgoing {
				load, responses = nil, load
			}
			simnet.Current().Impair(serveRated(t, discard, responses...), simnet.Slow, 1)
			r, contact := dialRated(t)
			for _, batch := range load {
				r.put(batch)
			}
			r.Flush()
			if q := worstWithin(contact, 15*time.Second); q != linkquality.Good {
				t.Errorf("with the load outgoing %v, the link has the quality %d", outgoing, q)
			}
		})
	}
}

// TestSlowFrameIsNotTooLate: Service.LateMax limits the pauses of a sender, and not the time that a frame takes.
func TestSlowFrameIsNotTooLate(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		var taken atomic.Int32
		take := func([]byte) error { taken.Add(1); return nil }
		link := serveAtRated(t, Service{Max: testMax, LateMax: 2 * time.Second, Serve: func(ctx context.Context, c *Conn) {
			_ = c.Run(ctx, &lines{}, take, nil)
		}})
		simnet.Current().Impair(link, simnet.Slow, 1)
		r, _ := dialRated(t)
		r.put(patterned(3 << 20)) // for 2.5 s
		r.put(patterned(1))
		r.Flush()
		time.Sleep(5 * time.Second)
		if n := taken.Load(); n != 2 {
			t.Errorf("%d batches have arrived: %v", n, r.failure(nil))
		}
	})
}

// TestStalledLinkIsLate: a link on which one direction stalls is good again only after the recovery time.
func TestStalledLinkIsLate(t *testing.T) {
	for _, fault := range []simnet.Fault{simnet.NoSend, simnet.NoReceive} {
		simnet.Test(t, func(t *testing.T) {
			link := serveRated(t, discard)
			_, contact := dialRated(t)
			time.Sleep(time.Second + tick/2)
			simnet.Current().Impair(link, fault, 1)
			if q := worstWithin(contact, 2600*time.Millisecond); q != linkquality.Late {
				t.Fatalf("%s: the quality is %d", fault, q)
			}
			simnet.Current().Heal()
			time.Sleep(linkquality.RecoveryTime - 2*time.Second)
			if q := contact.Quality(); q != linkquality.Recovering {
				t.Errorf("%s: before the end of the recovery time, the quality is %d", fault, q)
			}
			time.Sleep(5 * time.Second)
			if q := contact.Quality(); q != linkquality.Good {
				t.Errorf("%s: after the recovery time, the quality is %d", fault, q)
			}
		})
	}
}

// TestShortOutageKeepsStream: TCP needs 3.3 s to get over an outage of 3 s, whenever that begins. After a longer one the stream ends.
func TestShortOutageKeepsStream(t *testing.T) {
	for outage, open := range map[time.Duration]bool{3 * time.Second: true, 5 * time.Second: false} {
		for begin := tick / 10; begin < tick; begin += tick / 5 {
			simnet.Test(t, func(t *testing.T) {
				serveRated(t, discard)
				r, _ := dialRated(t)
				time.Sleep(time.Second + begin)
				simnet.Current().Port(netip.MustParseAddrPort(ratedAddress).Addr().String()).SetDown(true)
				time.Sleep(outage)
				simnet.Current().Heal()
				time.Sleep(5 * time.Second)
				if err := r.failure(nil); (err == nil) != open {
					t.Errorf("after an outage of %v from %v, the stream has the error %v", outage, begin, err)
				}
			})
		}
	}
}

// TestKeepalivesOfPeer: what this end concludes from the keepalives that arrive between its ticks.
func TestKeepalivesOfPeer(t *testing.T) {
	keepalive := func(echo uint32, flags byte) []byte { return append(le.AppendUint32(make([]byte, 4), echo), flags) }
	silence := keepalive(0, 0)
	for name, c := range map[string]struct {
		ticks [][][]byte
		late  bool
	}{
		"the peer receives nothing":    {[][][]byte{{silence}, {silence}, {silence}, {silence}}, true},
		"this end was paused":          {[][][]byte{nil, nil, nil, {silence, silence, silence}, {keepalive(0, flagProgress)}}, false},
		"keepalives wait behind reads": {[][][]byte{{silence}, nil, nil, nil}, false},
		"the peer only echoes":         {[][][]byte{{keepalive(1, 0)}, {keepalive(2, 0)}, {keepalive(3, 0)}, {keepalive(4, 0)}}, false},
	} {
		var e echoes
		late := false
		for _, arrived := range c.ticks {
			for _, b := range arrived {
				if err := e.receive(b); err != nil {
					t.Fatal(err)
				}
			}
			e.arrived.Add(progressBytes)
			late = e.tick(false) || late
		}
		if late != c.late {
			t.Errorf("%s: late is %v", name, late)
		}
	}
}

// TestPaddingIsSmall: neither a caller nor a peer gets more than a few packets.
func TestPaddingIsSmall(t *testing.T) {
	var c Conn
	c.Test(PaddingMax)
	request := append(make([]byte, keepaliveSize-1), flagPad)
	if err := c.echoes.receive(append(request, make([]byte, PaddingMax)...)); err != nil {
		t.Fatal(err)
	}
	f := NewFrame(0)
	for _, want := range []int{keepaliveSize + largeSize, keepaliveSize} {
		if c.echoes.encode(f); f.Len() != want {
			t.Errorf("a keepalive has %d bytes, want %d", f.Len(), want)
		}
	}
}

// TestSlowDiskIsNotLate: the receiver takes seconds for each batch, so the keepalives queue for much longer.
func TestSlowDiskIsNotLate(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		serveRated(t, func([]byte) error {
			time.Sleep(3*time.Second + tick/3)
			return nil
		})
		r, contact := dialRated(t)
		for range 8 {
			r.put(patterned(1 << 20))
		}
		r.Flush()
		if q := worstWithin(contact, 30*time.Second); q != linkquality.Good {
			t.Errorf("the link has the quality %d", q)
		}
	})
}

// TestLostLargePackets: an idle stream does not notice the fault until it is tested, and no new stream opens.
func TestLostLargePackets(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		link := serveRated(t, discard)
		r, contact := dialRated(t)
		r.Test(PaddingMax)
		if q := worstWithin(contact, 5*time.Second); q != linkquality.Good {
			t.Fatalf("a test gives a working link the quality %d", q)
		}
		simnet.Current().Impair(link, simnet.LargePackets, 1)
		if q := worstWithin(contact, 5*time.Second); q != linkquality.Good {
			t.Fatalf("an idle link has the quality %d", q)
		}
		r.Test(0)
		if q := worstWithin(contact, (lateTicks+3)*tick); q != linkquality.Late {
			t.Errorf("a tested link has the quality %d", q)
		}
		_, err := Dial(t.Context(), nil, ratedAddress, good, testMax)
		if err == nil || Cause(err) != errLarge.Error() {
			t.Errorf("a new stream: %v", err)
		}
	})
}
