package placement

import (
	"maps"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Links combines the daemons' reports about their streams into the state of the network.
//
// A heartbeat only proves the path from a daemon to the metaserver, so each daemon also reports the chunkservers that
// it cannot reach. A restart breaks streams too, and must not look like a network fault. Hence these rules:
//
//   1. A pair is broken if its stream was dead for 4 s during which both daemons sent heartbeats without a gap. For a
//     silent chunkserver, its signs of life count as heartbeats.
//   2. A chunkserver without heartbeats is silent rather than down if others have seen signs of life from it for 2 s,
//     and later than its last heartbeat can explain.
//   3. A replica is behind if it lacks an entry that its leader committed 4 s earlier, or if the two are a broken pair.
//   4. No copyset has its leader on a chunkserver that a gateway reaches neither directly nor through a relay. If that
//     would leave a copyset without a leader, the gateway is cut off instead, and hosts are directed to the other
//     gateways.

const (
	// gapMax is the longest interval between two reports that does not count as a gap.
	gapMax = 2500 * time.Millisecond
	// linkReportTTL is how long a daemon's last report stays valid.
	linkReportTTL = 5 * time.Second
	// brokenFor is the duration in rule 1, and behindFor the one in rule 3.
	brokenFor, behindFor = 4 * time.Second, 4 * time.Second
	// signsFor is the duration in rule 2. A daemon may hang a second after its heartbeat, and others notice 2 s later,
	// so only signs at least signsAfter after the heartbeat count.
	signsFor, signsAfter = 2 * time.Second, 3500 * time.Millisecond
	// forgetAfter is the time after which a daemon without reports is forgotten.
	forgetAfter = time.Minute
)

// Daemon identifies a chunkserver or a gateway. The other field is 0.
type Daemon struct {
	Chunkserver layout.ChunkserverID
	Gateway     uint64
}

// BrokenLink is a stream without signs of life.
type BrokenLink struct {
	To    layout.ChunkserverID
	For   time.Duration
	Cause string
	// Relayed is set if a gateway reaches the chunkserver through another one.
	Relayed bool
}

// LinkReport is the part of a heartbeat about links.
type LinkReport struct {
	// Run identifies the chunkserver's process.
	Run     uint64
	Reached []layout.ChunkserverID
	Broken  []BrokenLink
	// Metaservers is the list in the daemon's configuration.
	Metaservers []string
	// Hosts is the number of a gateway's working sessions.
	Hosts int
}

// span is a period of reports without a gap.
type span struct{ from, to time.Time }

func (s *span) extend(now time.Time) {
	if now.Sub(s.to) > gapMax {
		s.from = now
	}
	s.to = now
}

// overlap returns the length of the intersection of all spans.
func overlap(first span, others ...span) time.Duration {
	for _, s := range others {
		if s.from.After(first.from) {
			first.from = s.from
		}
		if s.to.Before(first.to) {
			first.to = s.to
		}
	}
	return first.to.Sub(first.from)
}

// daemonLinks is what is known about one daemon.
type daemonLinks struct {
	// started is the time of the first report of the process run.
	run     uint64
	started time.Time
	broken  []BrokenLink
	list    []string
	hosts   int
	// brokenAt has the last time at which it reported each link as broken, and probed and probeFailed are the times of the metaserver's last probes.
	brokenAt            map[layout.ChunkserverID]time.Time
	probed, probeFailed time.Time
	// beats is the span of its heartbeats, and signs the span in which others saw signs of life from it.
	beats, signs span
}

// silent applies rule 2 to a chunkserver that is not up.
func (d *daemonLinks) silent(now time.Time) bool {
	return now.Sub(d.signs.to) <= gapMax && overlap(d.signs) >= signsFor && d.signs.to.Sub(d.beats.to) > signsAfter
}

// Links holds the last report of each daemon. The zero value is ready to use. It is safe for concurrent use.
type Links struct {
	mu      sync.Mutex
	daemons map[Daemon]*daemonLinks
	commits map[layout.CopysetID]*commits
	// furthest has the last state of each catch-up, also while its replica does not work.
	furthest map[replica]CatchUp
	sides    sides
	plan     linkPlan
}

func (t *Links) of(d Daemon) *daemonLinks {
	if t.daemons == nil {
		t.daemons = map[Daemon]*daemonLinks{}
	}
	if t.daemons[d] == nil {
		t.daemons[d] = &daemonLinks{}
	}
	return t.daemons[d]
}

// beats returns the span of a chunkserver's heartbeats, or the zero span if there are none.
func (t *Links) beats(id layout.ChunkserverID) span {
	if d := t.daemons[Daemon{Chunkserver: id}]; d != nil {
		return d.beats
	}
	return span{}
}

// Report records the link report of a heartbeat. It retains the slices in r.
func (t *Links) Report(from Daemon, r LinkReport, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	d := t.of(from)
	if d.run != r.Run {
		d.run = r.Run
		d.started = now
		d.beats = span{}
	}
	d.beats.extend(now)
	d.broken, d.list = r.Broken, r.Metaservers
	d.hosts = r.Hosts
	d.noteBroken(now)
	for _, id := range r.Reached {
		t.of(Daemon{Chunkserver: id}).signs.extend(now)
	}
}

// Responded records that a chunkserver without heartbeats responded to the metaserver's probe.
func (t *Links) Responded(id layout.ChunkserverID, metaservers []string, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	d := t.of(Daemon{Chunkserver: id})
	d.signs.extend(now)
	d.list = metaservers
}

func (t *Links) forget(now time.Time) {
	maps.DeleteFunc(t.daemons, func(_ Daemon, d *daemonLinks) bool {
		return now.Sub(d.beats.to) > forgetAfter && now.Sub(d.signs.to) > forgetAfter
	})
	for _, d := range t.daemons {
		maps.DeleteFunc(d.brokenAt, func(_ layout.ChunkserverID, at time.Time) bool { return now.Sub(at) > RestMax })
	}
}
