package diskspace

import (
	"maps"
	"time"
)

const (
	// overwriteWaitMax is the longest delay of an overwrite. It is long, because a failed journal write costs a host its
	// file system.
	overwriteWaitMax = 2 * time.Minute
	// retryGapMax is the time after which a delayed write that was not retried is forgotten.
	retryGapMax = 5 * time.Second
	// awaitedFor is how long a delayed write counts as waiting for a purge. Gateways retry it five times as often.
	awaitedFor = time.Second
	// waitsMax limits the delayed writes that are remembered.
	waitsMax = 1 << 16
)

// waits remembers how long each delayed write has been retried. The wait of a disk is no bound for a write: it starts
// over when more becomes reclaimable, and the disks of several voters can wait in turn.
type waits map[WriteID]wait

type wait struct{ since, last time.Duration }

func (w *Write) waitMax() time.Duration {
	if w.Growth == 0 {
		return overwriteWaitMax
	}
	return WaitMax
}

// halfOver reports whether a write has been delayed for half of its time. The other half is enough for a purge.
func (ws waits) halfOver(now time.Duration, write *Write) bool {
	return ws.waited(now, write, write.waitMax()/2)
}

// waited reports whether a write has been delayed for at least d.
func (ws waits) waited(now time.Duration, write *Write, d time.Duration) bool {
	w, known := ws[write.WriteID]
	return known && now-w.since >= d
}

// limit returns the verdict about a write, or Full if the write has been delayed for too long.
func (ws waits) limit(now time.Duration, write *Write, v Verdict) Verdict {
	id := write.WriteID
	w, known := ws[id]
	switch {
	case v != Low:
		delete(ws, id)
	case known && now-w.since >= write.waitMax():
		delete(ws, id)
		return Full
	case known:
		ws[id] = wait{w.since, now}
	case len(ws) < waitsMax:
		ws[id] = wait{now, now}
	}
	return v
}

// expire forgets the writes that are no longer retried.
func (ws waits) expire(now time.Duration) {
	maps.DeleteFunc(ws, func(_ WriteID, w wait) bool { return now-w.last > retryGapMax })
}
