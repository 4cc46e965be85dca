package stream

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

const ratedAddress = "10.0.0.1:7000"

// serveRated runs a server at ratedAddress, whose streams pass their batches to take. It returns the link to it.
func serveRated(t *testing.T, take func([]byte) error) simnet.Link {
	t.Helper()
	at := netip.MustParseAddrPort(ratedAddress)
	node := simnet.Current().NewNode(at.Addr().String(), at.Port())
	lis, err := network.Listen(ratedAddress)
	if err != nil {
		t.Fatal(err)
	}
	service := Service{Max: testMax, Serve: func(ctx context.Context, c *Conn) { _ = c.Run(ctx, &lines{}, take, nil) }}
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

// TestSlowLinkIsLate: a slow link is good while it carries its load, and late when it does not. It is good again only
// after the recovery time.
func TestSlowLinkIsLate(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		simnet.Current().Impair(serveRated(t, discard), simnet.Slow, 1)
		r, contact := dialRated(t)
		if q := worstWithin(contact, 10*time.Second); q != linkquality.Good {
			t.Fatalf("an idle link has the quality %d", q)
		}
		r.put(patterned(3 << 20)) // for 2.5 s
		r.Flush()
		if q := worstWithin(contact, 5*time.Second); q != linkquality.Late {
			t.Fatalf("an overloaded link has the quality %d", q)
		}
		time.Sleep(linkquality.RecoveryTime - 5*time.Second)
		if q := contact.Quality(); q != linkquality.Recovering {
			t.Errorf("before the end of the recovery time, the quality is %d", q)
		}
		time.Sleep(5 * time.Second)
		if q := contact.Quality(); q != linkquality.Good {
			t.Errorf("after the recovery time, the quality is %d", q)
		}
	})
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
		if q := worstWithin(contact, (lateTicks+1)*tick); q != linkquality.Late {
			t.Errorf("a tested link has the quality %d", q)
		}
		_, err := Dial(t.Context(), nil, ratedAddress, good, testMax)
		if err == nil || Cause(err) != errLarge.Error() {
			t.Errorf("a new stream: %v", err)
		}
	})
}
