package raftsnap

import "time"

// errorKept is how long the error of a failed raft snapshot is reported after raft has stopped retrying.
const errorKept = 3 * pauseMax

// Trouble reports whether a raft snapshot waits for a sender, and why the last one has failed, if it has.
func (o *Outgoing) Trouble() (queued bool, err error) {
	now := o.sender.now()
	o.mu.Lock()
	defer o.mu.Unlock()
	o.expireLocked(now)
	return o.mu.ordered, o.mu.err
}

// record keeps the result of a raft snapshot for Trouble.
func (o *Outgoing) record(now time.Duration, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.err, o.mu.failed = err, now
}

// expireLocked forgets an error that no retry has followed.
func (o *Outgoing) expireLocked(now time.Duration) {
	if !o.mu.ordered && o.Sending() == nil && now-o.mu.failed > errorKept {
		o.mu.err = nil
	}
}
