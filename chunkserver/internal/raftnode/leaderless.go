package raftnode

import "time"

// Leaderless returns the time since the peer last heard from a leader, or was one. It is 0 while the peer leads or is
// quiesced. If longer is set, the peer has had no leader since it started, and d is the time since then.
func (n *Node) Leaderless() (d time.Duration, longer bool) {
	if n.Leading() || n.Quiet() && n.Err() == nil {
		return 0, false
	}
	heard := time.Duration(n.heard.Load())
	if heard == 0 {
		return n.w.all.now() - n.created, true
	}
	return max(n.w.all.now()-heard, 0), false
}
