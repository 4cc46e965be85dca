package placement

import (
	"maps"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Links joins the daemons' reports about their streams into the state of the network.
//
// A heartbeat shows only the way from a daemon to the metaserver. So each daemon also tells the chunkservers that it does
// not reach. A restart breaks streams too, and must not look like a fault of the network. Hence the rules:
//
//  1. A pair is broken if its stream was dead for 4 s in which both daemons sent heartbeats without a gap.
//  2. A chunkserver without heartbeats is silent, not down, if others have had signs of life from it for 2 s, and later
//     than its last heartbeat can explain.
//  3. A replica is behind if it lacks an entry that its leader had committed 4 s before, or if the two are a broken pair.
//  4. No copyset is led on a chunkserver that a gateway does not reach. If that would leave a copyset without a leader,
//     the gateway is cut off instead, and hosts are told to use the other gateways.

const (
	// gapMax is the longest time between two reports that count as without a gap.
	gapMax = 2500 * time.Millisecond
	// linkReportTTL is the time for which a daemon's last report counts.
	linkReportTTL = 5 * time.Second
	// brokenFor is the time of rule 1, and behindFor that of rule 3.
	brokenFor, behindFor = 4 * time.Second, 4 * time.Second
	// signsFor is the time of rule 2. A daemon may hang a second after its heartbeat, and others notice that 2 s later. So
	// only signs that are signsAfter later than the heartbeat count.
	signsFor, signsAfter = 2 * time.Second, 3500 * time.Millisecond
	// forgetAfter is the time after which a daemon without reports is forgotten.
	forgetAfter = time.Minute
)

// Daemon names a chunkserver or a gateway. The other field is 0.
type Daemon struct {
	Chunkserver layout.ChunkserverID
	Gateway     uint64
}

// BrokenLink is a stream without signs of life.
type BrokenLink struct {
	To    layout.ChunkserverID
	For   time.Duration
	Cause string
}

// LinkReport is the part of a heartbeat about links. It is empty for a daemon of a release that tells none.
type LinkReport struct {
	// Run names the process of a chunkserver.
	Run     uint64
	Reached []layout.ChunkserverID
	Broken  []BrokenLink
	// Metaservers is the list in the daemon's configuration.
	Metaservers []string
}

// span is a time with reports and without a gap.
type span struct{ from, to time.Time }

func (s *span) extend(now time.Time) {
	if now.Sub(s.to) > gapMax {
		s.from = now
	}
	s.to = now
}

// overlap returns the length of the time that lies in all spans.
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

// daemonLinks is the knowledge about one daemon.
type daemonLinks struct {
	run    uint64
	broken []BrokenLink
	list   []string
	// beats is the time of its heartbeats, and signs that of the signs of life which others have had from it.
	beats, signs span
}

// Links has the last report of each daemon. The zero value has none. It is safe for use by several goroutines.
type Links struct {
	mu      sync.Mutex
	daemons map[Daemon]*daemonLinks
	commits map[layout.CopysetID]*commits
	plan    linkPlan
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

// beats returns the time of a chunkserver's heartbeats, the zero span without any.
func (t *Links) beats(id layout.ChunkserverID) span {
	if d := t.daemons[Daemon{Chunkserver: id}]; d != nil {
		return d.beats
	}
	return span{}
}

// Report takes the report of a heartbeat, and keeps its lists.
func (t *Links) Report(from Daemon, r LinkReport, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	d := t.of(from)
	if d.run != r.Run {
		d.run, d.beats = r.Run, span{}
	}
	d.beats.extend(now)
	d.broken, d.list = r.Broken, r.Metaservers
	for _, id := range r.Reached {
		t.of(Daemon{Chunkserver: id}).signs.extend(now)
	}
}

// Responded notes that a chunkserver without heartbeats has answered the metaserver's question.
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
}
