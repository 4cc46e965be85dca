package peernet

import (
	"maps"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// startTrio starts chunkserver 1, whose only partner is 2, and which knows the address of 3 too. It returns 1 and 3.
func startTrio(t *testing.T) (a, stranger *node) {
	a = start(t, 1, 9, "10.0.0.1:7500")
	partner := start(t, 2, 9, "10.0.0.2:7500")
	stranger = start(t, 3, 9, "10.0.0.3:7500")
	a.sink.partners.Store(&[]layout.ChunkserverID{2})
	a.SetAddresses(map[layout.ChunkserverID]string{1: a.addr, 2: partner.addr, 3: stranger.addr})
	return a, stranger
}

// connectedAfter checks after a pause that the links are those to want, and work.
func (n *node) connectedAfter(t *testing.T, pause time.Duration, want ...layout.ChunkserverID) {
	t.Helper()
	time.Sleep(pause)
	links := n.Links()
	if got := slices.Sorted(maps.Keys(links)); !slices.Equal(got, want) {
		t.Fatalf("it has links to %v, want %v", got, want)
	}
	for id, broken := range links {
		if broken != nil {
			t.Fatalf("the link to %d is broken: %v", id, broken)
		}
	}
}

// TestStreamsFollowPartners: the streams to a partner open and stay without any message, and those to a former one close.
func TestStreamsFollowPartners(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, _ := startTrio(t)
		a.connectedAfter(t, time.Second, 2)
		first := (*a.peers.Load())[2]
		a.connectedAfter(t, 2*idleMax, 2)
		if (*a.peers.Load())[2] != first || first.contact.Quality() != linkquality.Good {
			t.Error("the streams to a partner were closed in between")
		}

		a.sink.partners.Store(&[]layout.ChunkserverID{3})
		a.connectedAfter(t, 2*reviewEvery, 2, 3)
		a.connectedAfter(t, idleMax, 3)
		if first.control.conn.Load() != nil || first.data.conn.Load() != nil {
			t.Error("the streams to a former partner are open")
		}
	})
}

// TestReachesStrangers: everything that a chunkserver sends reaches one that is no partner, at the first attempt. The
// connections stay while they are used.
func TestReachesStrangers(t *testing.T) {
	for name, reaches := range map[string]func(t *testing.T, a, stranger *node) bool{
		"raft messages": func(_ *testing.T, a, stranger *node) bool {
			before, _ := stranger.sink.count()
			a.Send(3, []multiraft.Message{heartbeat(1), entries(1, 100)})
			time.Sleep(100 * time.Millisecond)
			after, _ := stranger.sink.count()
			return after == before+2
		},
		"a block read": func(t *testing.T, a, _ *node) bool {
			_, err := a.ReadBlocks(t.Context(), 3, 5, layout.ChunkID{}, 0, layout.BlockSize, 0)
			return status.Code(err) == codes.NotFound // it has no such copyset
		},
		"the check before a removal": func(t *testing.T, a, _ *node) bool {
			return status.Code(a.CheckRemoval(t.Context(), 3, multiraft.Removal{Copyset: 5})) == codes.NotFound
		},
		"a relay": func(_ *testing.T, a, stranger *node) bool {
			address, contact := a.Peer(3)
			time.Sleep(100 * time.Millisecond)
			return address == stranger.addr && contact.Quality() == linkquality.Good
		},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Test(t, func(t *testing.T) {
				a, stranger := startTrio(t)
				for range 3 {
					if !reaches(t, a, stranger) {
						t.Fatal("not reached")
					}
					a.connectedAfter(t, idleMax*2/3, 2, 3)
				}
				a.connectedAfter(t, idleMax/2, 2)
			})
		})
	}
}
