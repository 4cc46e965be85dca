package simnet

import "time"

// Rate is the speed of a link, in bits per second.
type Rate int64

// These are the units of a Rate.
const (
	Kbit Rate = 1000
	Mbit      = 1000 * Kbit
	Gbit      = 1000 * Mbit
)

// Time returns how long bytes take at this rate.
func (r Rate) Time(bytes int64) time.Duration {
	return time.Duration(float64(bytes) * 8 / float64(r) * float64(time.Second))
}

// A queue holds queueBurst bytes, and what the link carries in queueTime.
const (
	queueBurst = 32 << 10
	queueTime  = 20 * time.Millisecond
)

// queue is one direction of a link with a rate. The network's mutex guards it.
type queue struct {
	rate Rate
	// emptyAt is when the last byte that is queued will have passed.
	emptyAt time.Time
	// bytes counts what it has accepted.
	bytes int64
}

func (q *queue) backlog() time.Duration { return max(time.Until(q.emptyAt), 0) }

func (q *queue) fits(bytes int) bool {
	return q.backlog()+q.rate.Time(int64(bytes)) <= queueTime+q.rate.Time(queueBurst)
}

// enqueue passes a flight through all queues of a route, and returns the time until it has arrived. If one of them is full,
// the flight is dropped, and the time is that after which the sender learns of it from the acknowledgments of later packets.
func (n *Network) enqueue(queues []*queue, bytes int) (took time.Duration, dropped bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, q := range queues {
		if !q.fits(bytes) {
			return q.backlog() / 2, true
		}
	}
	for _, q := range queues {
		wait := q.backlog() + q.rate.Time(int64(bytes))
		q.emptyAt = time.Now().Add(wait)
		q.bytes += int64(bytes)
		took = max(took, wait)
	}
	return took, false
}
