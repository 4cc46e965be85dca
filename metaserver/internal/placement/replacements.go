package placement

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Limits bound the concurrent replacements.
type Limits struct {
	// RecoverAfter is how long a chunkserver may be down before its replicas are rebuilt elsewhere. Zero means never.
	RecoverAfter time.Duration
	// Operations bounds the concurrent replacements in the cluster. It is at least 1.
	Operations int
	// PerServer bounds the concurrent replacements that copy from or to one chunkserver. It is at least 1.
	PerServer int
	// Balance enables rebalancing: replicas move to chunkservers that have fewer.
	Balance bool
}

// balanceSlack is the rebalancing threshold, in percent: a replica moves only if its chunkserver has more than this
// share more copysets than the destination, and at least two more.
const balanceSlack = 10

// awayMax is how long the new peer's chunkserver may be down before the replacement is aborted. Waiting blocks all
// other replacements in the copyset, whereas aborting only loses the copied data.
const awayMax = time.Minute

// Decision starts or aborts a replacement.
type Decision struct {
	Copyset layout.CopysetID
	// Abort aborts the running replacement, for the reason in Why. The other fields then describe the next replacement,
	// and are zero if none follows.
	Abort          bool
	Kind           string
	OldPeer        layout.PeerID
	NewChunkserver layout.ChunkserverID
	Why            string
}

// The errors of chooseChunkserver.
var (
	// errNoTarget means that no chunkserver can take the peer.
	errNoTarget = errors.New("no chunkserver in a free zone can take the peer (it must be up, not draining, and have free space and a healthy disk that is not slow)")
	// errNoPeer means that the peer is not a member.
	errNoPeer = errors.New("the peer is not a member of the copyset")
)

// PlanReplacements returns the replacements to start or abort now, in copyset order and within the limits.
func PlanReplacements(c *Cluster, l Limits) []Decision {
	p := &planner{c: c, l: l, busy: map[layout.ChunkserverID]int{}, count: counts(c)}
	for _, s := range c.Copysets {
		if op := s.Record.Op; op != nil {
			p.running++
			p.busy[op.OldChunkserver]++
			p.busy[op.NewChunkserver]++
			if why := p.stuck(s); why != "" {
				p.giveUp(s, why)
			}
		}
	}
	// Rebuilding lost replicas takes priority over draining and rebalancing.
	for _, s := range c.Copysets {
		for _, m := range s.Record.Peers {
			if p.broken(s, m) {
				p.begin(s, KindRecover, m)
			}
		}
	}
	for _, s := range c.Copysets {
		for _, m := range s.Record.Peers {
			if srv := c.Servers[m.Chunkserver]; srv != nil && srv.Draining {
				p.begin(s, KindDrain, m)
			}
		}
	}
	if l.Balance && len(p.out) == 0 && p.running == 0 {
		p.balance()
	}
	return p.out
}

type planner struct {
	c       *Cluster
	l       Limits
	busy    map[layout.ChunkserverID]int
	count   map[layout.ChunkserverID]int
	running int
	out     []Decision
}

// stuck returns the reason why a running replacement cannot continue, or "" if it can or soon may.
func (p *planner) stuck(s *CopysetState) string {
	op := s.Record.Op
	if op.Abort || s.Record.votes(op.NewPeer) {
		return ""
	}
	srv := p.c.Servers[op.NewChunkserver]
	var why string
	switch {
	case srv == nil:
		why = "is unknown"
	case srv.Successor != 0:
		why = "has lost its data"
	case srv.Draining:
		why = "is being drained"
	case !srv.Up && srv.Down >= awayMax:
		why = "is down"
	case srv.DiskError != "":
		why = "has a failed disk"
	case !op.Same() && s.needs(op.NewChunkserver, op.OldPeer):
		why = "has a former replica that may still be needed"
	case op.NewSeen && s.newLost(op):
		why = "lost the replica before it caught up"
	default:
		return ""
	}
	return fmt.Sprintf("chunkserver %d, the destination of the new peer, %s", op.NewChunkserver, why)
}

// giveUp aborts a replacement. If the old peer has already left, another replacement must follow, so the current one is
// kept until a chunkserver can take the new peer.
func (p *planner) giveUp(s *CopysetState, why string) {
	op := s.Record.Op
	d := Decision{Copyset: s.Record.ID, Abort: true, Why: why}
	if _, stays := s.Record.Peer(op.OldPeer); !stays {
		to, err := p.choose(s.Without(), Peer{ID: op.OldPeer, Chunkserver: op.OldChunkserver}, true)
		if err != nil {
			return
		}
		d.Kind, d.OldPeer, d.NewChunkserver = op.Kind, op.OldPeer, to
	}
	p.out = append(p.out, d)
}

// Stuck reports whether an administrator may override a running replacement: its new peer is not a voter yet, and its
// chunkserver would not be chosen now.
func Stuck(c *Cluster, s *CopysetState) bool {
	op := s.Record.Op
	srv := c.Servers[op.NewChunkserver]
	return !s.Record.votes(op.NewPeer) && (op.Abort || srv == nil || !srv.usable())
}

// broken reports whether a member must be replaced because its replica is lost.
func (p *planner) broken(s *CopysetState, m Peer) bool {
	srv := p.c.Servers[m.Chunkserver]
	rep := s.Reports[m.Chunkserver]
	switch {
	case !s.Record.Founded:
		return false
	case srv == nil || srv.Successor != 0:
		return true
	case !srv.Up:
		return p.l.RecoverAfter > 0 && srv.Down > p.l.RecoverAfter
	case srv.DiskError != "":
		// The chunkserver itself reports that the entire disk is unusable. Only a stalled disk may recover.
		return srv.Disk.Stalled == 0 || srv.Disk.Stalled >= failingMax
	case rep == nil:
		return m.Seen && s.lost(m.Chunkserver) || !m.Seen && !s.Record.founding()
	case rep.Peer != m.ID:
		return m.Seen && s.lost(m.Chunkserver) || s.Leader != nil
	}
	return s.failed(m.Chunkserver) || m.Seen && s.lost(m.Chunkserver)
}

// begin adds a replacement of m, unless the copyset cannot change now, a limit is reached, or no chunkserver can take
// it.
func (p *planner) begin(s *CopysetState, kind string, m Peer) {
	// A lost replica is replaced as long as there is a healthy leader: a majority votes for that leader, although some
	// voters may be stuck forever.
	can := s.Quorum(p.c) || kind == KindRecover && s.Leader != nil && s.Leader.Error == ""
	if s.Record.Op != nil || m.Role == Learner || !can || p.running >= p.l.Operations || p.planned(s.Record.ID) {
		return
	}
	// Replacing a lost replica puts no load on its chunkserver.
	if kind != KindRecover && p.busy[m.Chunkserver] >= p.l.PerServer {
		return
	}
	to, err := p.choose(s, m, kind == KindRecover)
	if err != nil || p.busy[to] >= p.l.PerServer || to == m.Chunkserver && !s.spare(m.ID) {
		return
	}
	p.add(s, kind, m, to)
}

func (p *planner) add(s *CopysetState, kind string, m Peer, to layout.ChunkserverID) {
	p.running++
	p.busy[m.Chunkserver]++
	p.busy[to]++
	p.count[to]++
	p.out = append(p.out, Decision{Copyset: s.Record.ID, Kind: kind, OldPeer: m.ID, NewChunkserver: to})
}

func (p *planner) planned(id layout.CopysetID) bool {
	return slices.ContainsFunc(p.out, func(d Decision) bool { return d.Copyset == id })
}

// chooseChunkserver returns the best chunkserver to take over peer old: the one with the fewest copysets for its
// capacity, in a zone that no other member uses. If same is true, the peer's own chunkserver is the last resort.
func chooseChunkserver(c *Cluster, s *CopysetState, old layout.PeerID, same bool) (layout.ChunkserverID, error) {
	m, ok := s.Record.Peer(old)
	if !ok {
		return 0, errNoPeer
	}
	p := &planner{c: c, count: counts(c)}
	return p.choose(s, m, same)
}

// fits returns an error if chunkserver to cannot take over peer old.
func fits(c *Cluster, s *CopysetState, old layout.PeerID, to layout.ChunkserverID) error {
	m, ok := s.Record.Peer(old)
	srv := c.Servers[to]
	switch {
	case !ok:
		return errNoPeer
	case srv == nil:
		return fmt.Errorf("there is no chunkserver %d", to)
	case srv.Pool != s.Record.Pool:
		return fmt.Errorf("chunkserver %d is in pool %q, but the copyset is in %q", to, srv.Pool, s.Record.Pool)
	case !srv.usable():
		return fmt.Errorf("chunkserver %d cannot take the peer: it is down, draining or nearly full, or its disk has failed or is slow", to)
	case to == m.Chunkserver:
		return nil
	case s.Record.Holds(to):
		return fmt.Errorf("chunkserver %d already has a peer of the copyset", to)
	case s.needs(to, old):
		return fmt.Errorf("chunkserver %d keeps its former replica of the copyset until all voters know of its removal", to)
	case taken(c, s, m)[srv.Zone]:
		return fmt.Errorf("another peer of the copyset is in zone %q", srv.Zone)
	}
	return nil
}

// taken returns the zones of the members other than m.
func taken(c *Cluster, s *CopysetState, m Peer) map[string]bool {
	zones := map[string]bool{}
	for _, q := range s.Record.Peers {
		if srv := c.Servers[q.Chunkserver]; srv != nil && q.ID != m.ID {
			zones[srv.Zone] = true
		}
	}
	return zones
}

func (p *planner) choose(s *CopysetState, m Peer, same bool) (layout.ChunkserverID, error) {
	zones := taken(p.c, s, m)
	var best *Server
	for _, srv := range sorted(p.c) {
		if srv.Pool != s.Record.Pool || !srv.usable() || zones[srv.Zone] || s.Record.Holds(srv.ID) || s.needs(srv.ID, m.ID) {
			continue
		}
		if best == nil || p.load(srv) < p.load(best) {
			best = srv
		}
	}
	if best != nil {
		return best.ID, nil
	}
	if srv := p.c.Servers[m.Chunkserver]; same && srv != nil && srv.usable() {
		return srv.ID, nil
	}
	return 0, errNoTarget
}

// load is the number of copysets of a chunkserver, relative to its capacity.
func (p *planner) load(s *Server) float64 {
	return float64(p.count[s.ID]) / float64(max(s.Capacity, 1))
}

// balance adds at most one move: the first that it finds between two chunkservers of a pool whose loads are uneven.
func (p *planner) balance() {
	servers := sorted(p.c)
	for _, to := range servers {
		if !to.usable() {
			continue
		}
		for _, s := range p.c.Copysets {
			for _, m := range s.Record.Peers {
				from := p.c.Servers[m.Chunkserver]
				if from == nil || m.Role == Learner || !from.Up || from.Pool != to.Pool || !p.uneven(from, to) || fits(p.c, s, m.ID, to.ID) != nil {
					continue
				}
				if voters, live := s.Voters(p.c); s.Record.Op == nil && s.Leader != nil && live == voters {
					p.add(s, KindBalance, m, to.ID)
					return
				}
			}
		}
	}
}

// uneven reports whether a replica should move from one chunkserver to another.
func (p *planner) uneven(from, to *Server) bool {
	// Scale the counts by capacity to make them comparable.
	scale := float64(max(to.Capacity, 1)) / float64(max(from.Capacity, 1))
	f, t := float64(p.count[from.ID])*scale, float64(p.count[to.ID])
	return f-t >= 2 && f > t*(100+balanceSlack)/100 && p.count[from.ID] > 0
}

// counts returns the number of copysets of each chunkserver.
func counts(c *Cluster) map[layout.ChunkserverID]int {
	n := map[layout.ChunkserverID]int{}
	for _, s := range c.Copysets {
		for _, m := range s.Record.Peers {
			n[m.Chunkserver]++
		}
		if op := s.Record.Op; op != nil && !op.Same() {
			if _, ok := s.Record.Peer(op.NewPeer); !ok {
				n[op.NewChunkserver]++
			}
		}
	}
	return n
}

// sorted returns the chunkservers sorted by id.
func sorted(c *Cluster) []*Server {
	out := make([]*Server, 0, len(c.Servers))
	for _, s := range c.Servers {
		out = append(out, s)
	}
	slices.SortFunc(out, func(a, b *Server) int { return cmp.Compare(a.ID, b.ID) })
	return out
}
