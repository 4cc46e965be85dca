package chunkclient

import (
	"maps"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// testBytes is the padding that a test sends to one chunkserver. testRate limits the average over all, in bytes per second.
	testBytes, testRate = 16 << 10, 128 << 10
	// testPauseMin is the shortest time between two tests.
	testPauseMin = 2 * time.Second
)

// TestLinks sends large packets over all direct links, so that those that lose them become late. Otherwise only the links
// that requests are waiting for would. It does nothing if the last test was too recent.
func (r *Router) TestLinks() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Now().Before(r.mu.nextTest) {
		return
	}
	r.mu.nextTest = time.Now().Add(max(testPauseMin, time.Duration(len(r.mu.links))*time.Second*testBytes/testRate))
	for _, l := range r.mu.links {
		if l, ok := l.Link.(*routes); ok {
			if conn := l.direct.small.conn.Load(); conn != nil {
				conn.Test(testBytes)
			}
		}
	}
}

// Isolation returns the worst quality that the network gives the direct links to a majority of the members of at least three
// quarters of the copysets. Chunkservers that are stopped or have slow disks count as good.
//
// One of two voters is no majority, because the other may take over. It counts once a sole voter is behind such a link too,
// which shows that the other side has won.
func (r *Router) Isolation() linkquality.Level { return r.isolation(false) }

// UninformedIsolation is Isolation for a client that would not learn of a takeover. One of two voters then always counts.
func (r *Router) UninformedIsolation() linkquality.Level { return r.isolation(true) }

func (r *Router) isolation(uninformed bool) linkquality.Level {
	impaired := map[layout.ChunkserverID]impairment{}
	r.mu.RLock()
	dir := r.mu.dir
	for cs, l := range r.mu.links {
		if l, ok := l.Link.(*routes); ok {
			if i := l.direct.impairment(); i.quality != linkquality.Good {
				impaired[cs] = i
			}
		}
	}
	r.mu.RUnlock()
	if len(impaired) == 0 {
		return linkquality.Good
	}
	return isolationOf(dir.replicated(), impaired, uninformed)
}

// replicated returns Members without the copysets that have only one replica, unless all have. Those are on both sides of a
// partition, and so do not show which side can serve the others.
func (d Directory) replicated() map[layout.CopysetID][]layout.ChunkserverID {
	out := maps.Clone(d.Members)
	maps.DeleteFunc(out, func(id layout.CopysetID, voters []layout.ChunkserverID) bool {
		return len(voters)+len(d.Learners[id]) < 2
	})
	if len(out) == 0 {
		return d.Members
	}
	return out
}

// HasLateLink reports whether the network delays any direct link right now. A machine that has long been off does not count.
func (r *Router) HasLateLink() bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, l := range r.mu.links {
		if l, ok := l.Link.(*routes); ok && l.direct.impairment().reaches(linkquality.Late) {
			return true
		}
	}
	return false
}

// impairment is the state of a link that is not good.
type impairment struct {
	quality linkquality.Level
	// lasting means that the link has been broken for long, so its machine may be off. It then counts only together with
	// links that are down, or one delay at the other machine would isolate both that are left.
	lasting bool
}

func (p *pair) impairment() impairment {
	b := p.broken()
	return impairment{quality: p.network(), lasting: b != nil && b.For >= linkquality.RecoveryTime}
}

func (i impairment) reaches(level linkquality.Level) bool {
	return i.quality >= level && (!i.lasting || level == linkquality.Down)
}

func isolationOf(
	copysets map[layout.CopysetID][]layout.ChunkserverID, links map[layout.ChunkserverID]impairment, uninformed bool,
) linkquality.Level {
	for level := linkquality.Down; level > linkquality.Good; level-- {
		behind, divided := 0, 0
		lost := uninformed
		for _, members := range copysets {
			n := 0
			for _, cs := range members {
				if links[cs].reaches(level) {
					n++
				}
			}
			switch {
			case 2*n > len(members):
				behind++
				lost = lost || len(members) == 1
			case len(members) == 2 && n == 1:
				divided++
			}
		}
		if lost {
			behind += divided
		}
		if behind > 0 && 4*behind >= 3*len(copysets) {
			return level
		}
	}
	return linkquality.Good
}

// network returns the worse stream's quality, as far as it is due to the network.
func (p *pair) network() linkquality.Level {
	if l := p.large.Load(); l != nil {
		return max(p.small.contact.Network(), l.contact.Network())
	}
	return p.small.contact.Network()
}
