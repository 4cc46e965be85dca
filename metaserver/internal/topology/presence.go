package topology

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// presenceEvery is the interval between two rounds of probes, and the timeout of a round.
	presenceEvery = time.Second
	// presenceMax bounds the concurrent probes.
	presenceMax = 256
	// After eager unanswered probes, a chunkserver is probed only once every seldom rounds.
	eager, seldom = 10, 4
)

// PresenceProber checks whether chunkservers that send no heartbeats are running. They may not be configured with this
// metaserver.
type PresenceProber struct {
	// Identity authenticates this machine to the chunkservers. It may be nil.
	Identity *trust.Identity
	Cluster  [16]byte
	// Address is this metaserver's address, which a chunkserver may not know.
	Address string
	// Overdue returns the addresses of the chunkservers whose heartbeat is late.
	Overdue func() map[layout.ChunkserverID]string
	// Responded is called for each chunkserver that is running, with its configured list of metaservers.
	Responded func(layout.ChunkserverID, []string)
}

// Run probes in rounds until ctx is done.
func (p *PresenceProber) Run(ctx context.Context) error {
	var unanswered map[layout.ChunkserverID]int
	step := func(ctx context.Context) error {
		unanswered = p.round(ctx, unanswered)
		return nil
	}
	return metastore.Loop{Every: presenceEvery, Step: step}.Run(ctx)
}

// round probes the overdue chunkservers, and returns for how many rounds each has not responded.
func (p *PresenceProber) round(ctx context.Context, before map[layout.ChunkserverID]int) map[layout.ChunkserverID]int {
	ctx, cancel := context.WithTimeout(ctx, presenceEvery)
	defer cancel()
	unheard := p.Overdue()
	rounds := map[layout.ChunkserverID]int{}
	for id := range unheard {
		rounds[id] = before[id] + 1
	}
	var mu sync.Mutex // guards rounds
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
	r, err := chunkv1.NewPresenceClient(conn).ShowPresence(ctx, &chunkv1.ShowPresenceRequest{ClusterId: p.Cluster[:], Chunkserver: uint64(id), Metaserver: p.Address})
	return r.GetMetaservers(), err
}

// absenceMin is how long a term, and a chunkserver's lack of heartbeats, must have lasted to rule out that it serves.
const absenceMin = 10 * time.Second

// Presence is the record of a chunkserver, and whether it uses its disk.
type Presence struct {
	ChunkserverRecord
	// Serves is true if the chunkserver is up or silent, and has no disk error.
	Serves bool
	// Unknown is true if it is too early to tell that it does not.
	Unknown bool
}

// Presences returns the presence of all chunkservers. Unlike that of a View, its cost does not depend on the copysets.
func (ss *Chunkservers) Presences() map[layout.ChunkserverID]Presence {
	ss.mu.RLock()
	defer ss.mu.RUnlock()
	now := ss.t.o.Now()
	young := now.Sub(ss.t.began) < absenceMin
	out := make(map[layout.ChunkserverID]Presence, len(ss.mu.servers))
	for id, s := range ss.mu.servers {
		works := s.diskError == ""
		serves := works && (s.up || ss.t.links.Silent(id, now))
		out[id] = Presence{ChunkserverRecord: *s.rec, Serves: serves, Unknown: young || works && !serves && now.Sub(s.beat) < absenceMin}
	}
	return out
}

// AnySilent reports whether a chunkserver serves I/O although its heartbeats do not arrive.
func (ss *Chunkservers) AnySilent() bool {
	ss.mu.RLock()
	defer ss.mu.RUnlock()
	now := ss.t.o.Now()
	for id, s := range ss.mu.servers {
		if !s.up && ss.t.links.Silent(id, now) {
			return true
		}
	}
	return false
}
