package topology

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// presenceEvery is the time between two rounds of questions, and bounds each question.
	presenceEvery = time.Second
	// presenceMax bounds the questions of one round.
	presenceMax = 256
	// After eager questions without an answer, a chunkserver is asked in every seldom-th round only.
	eager, seldom = 10, 4
)

// PresenceProber asks chunkservers without heartbeats whether they run. Such a chunkserver may not know this metaserver.
type PresenceProber struct {
	// Identity shows this machine to the chunkservers; it may be nil.
	Identity *trust.Identity
	Cluster  [16]byte
	// Overdue returns the addresses of the chunkservers whose heartbeat is late.
	Overdue func() map[layout.ChunkserverID]string
	// Responded gets the list of metaservers in the configuration of a chunkserver that runs.
	Responded func(layout.ChunkserverID, []string)
}

// Run asks in rounds until ctx ends.
func (p *PresenceProber) Run(ctx context.Context) error {
	tick := time.NewTicker(presenceEvery)
	defer tick.Stop()
	var unanswered map[layout.ChunkserverID]int
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
			unanswered = p.round(ctx, unanswered)
		}
	}
}

// round returns for how many rounds each chunkserver has not answered.
func (p *PresenceProber) round(ctx context.Context, before map[layout.ChunkserverID]int) map[layout.ChunkserverID]int {
	ctx, cancel := context.WithTimeout(ctx, presenceEvery)
	defer cancel()
	unheard, rounds := p.Overdue(), map[layout.ChunkserverID]int{}
	for id := range unheard {
		rounds[id] = before[id] + 1
	}
	var mu sync.Mutex // of rounds
	var g errgroup.Group
	g.SetLimit(presenceMax)
	for id, address := range unheard {
		if n := before[id]; n > eager && n%seldom != 0 {
			continue
		}
		g.Go(func() error {
			if list, err := p.ask(ctx, id, address); err == nil {
				p.Responded(id, list)
				mu.Lock()
				defer mu.Unlock()
				delete(rounds, id)
			}
			return nil
		})
	}
	_ = g.Wait()
	return rounds
}

func (p *PresenceProber) ask(ctx context.Context, id layout.ChunkserverID, address string) ([]string, error) {
	conn, err := grpc.NewClient("passthrough:///"+address, p.Identity.DialOptions(trust.Chunkserver)...)
	if err != nil {
		return nil, err
	}
	defer conn.Close() //nolint:errcheck // nothing is lost
	r, err := chunkv1.NewPresenceClient(conn).ShowPresence(ctx, &chunkv1.ShowPresenceRequest{ClusterId: p.Cluster[:], Chunkserver: uint64(id)})
	return r.GetMetaservers(), err
}
