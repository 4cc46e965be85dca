package raftsnap

import (
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// pauseMin is how long to wait after an image that failed, pauseMax the longest; each failure in a row doubles it.
	pauseMin = 200 * time.Millisecond
	pauseMax = 10 * time.Second
)

// Retries say when a leader may make another image for a peer after one has failed. The zero value is ready.
type Retries struct{ peers map[layout.PeerID]retry }

type retry struct {
	pause time.Duration
	// at is the end of the pause, 0 when it has ended and another image was begun.
	at time.Duration
}

// Ended notes at now that an image was installed, or has failed.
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

// Due calls f for each peer whose pause is over at now, once.
func (r *Retries) Due(now time.Duration, f func(layout.PeerID)) {
	for p, x := range r.peers {
		if x.at != 0 && now >= x.at {
			x.at = 0
			r.peers[p] = x
			f(p)
		}
	}
}

// Forget forgets all peers: the leader has changed.
func (r *Retries) Forget() { clear(r.peers) }
