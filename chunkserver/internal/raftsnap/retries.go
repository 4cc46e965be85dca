package raftsnap

import (
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// The backoff after a failed raft snapshot starts at pauseMin and doubles with each consecutive failure, up to
	// pauseMax.
	pauseMin = 200 * time.Millisecond
	pauseMax = 10 * time.Second
)

// Retries tracks when a leader may retry a failed raft snapshot to each peer. The zero value is ready to use.
type Retries struct{ peers map[layout.PeerID]retry }

type retry struct {
	pause time.Duration
	// at is when the backoff ends, or 0 once the retry has started.
	at time.Duration
}

// Ended records the result of a raft snapshot.
func (r *Retries) Ended(p layout.PeerID, now time.Duration, err error) {
	if err == nil {
		delete(r.peers, p)
		return
	}
	if r.peers == nil {
		r.peers = map[layout.PeerID]retry{}
	}
	pause := max(pauseMin, min(2*r.peers[p].pause, pauseMax))
	r.peers[p] = retry{pause: pause, at: now + pause}
}

// Failed reports whether the last raft snapshot for a peer has failed.
func (r *Retries) Failed(p layout.PeerID) bool { return r.peers[p].pause != 0 }

// Due calls f once for each peer whose backoff has ended.
func (r *Retries) Due(now time.Duration, f func(layout.PeerID)) {
	for p, x := range r.peers {
		if x.at != 0 && now >= x.at {
			x.at = 0
			r.peers[p] = x
			f(p)
		}
	}
}

// Forget clears all state after a leader change.
func (r *Retries) Forget() { clear(r.peers) }
