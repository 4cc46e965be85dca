package simnet

import "time"

// These are Linux's times until a retransmission, of data and of a handshake.
const retransmitMin, handshakeMin, retransmitMax = 208 * time.Millisecond, time.Second, 2 * time.Minute

// retransmitAfter returns how long TCP waits after it has lost the same flight a number of times. The first retry is the
// tail loss probe, so the retries come 0.2, 0.4, 0.8, 1.7, 3.3 and 6.7 s after the first attempt.
func retransmitAfter(losses int) time.Duration {
	return min(retransmitMin<<min(max(losses-2, 0), 10), retransmitMax)
}

const (
	// windowFirst is Linux's initial congestion window.
	windowFirst = 10 * segmentMax
	// fastRetransmitMin is the smallest flight whose loss the sender notices without a timeout.
	fastRetransmitMin = 4 * segmentMax
)

// window is the congestion window of a connection: the size of its next flight through a queue. Its zero value is that
// of a new connection.
type window struct {
	bytes     int
	hasLosses bool
}

func (w *window) size() int {
	if w.bytes == 0 {
		return windowFirst
	}
	return w.bytes
}

// grow follows a flight that has arrived.
func (w *window) grow(flight int) {
	switch {
	case flight < w.size():
	case w.hasLosses:
		w.bytes = min(w.size()+segmentMax, queueMax)
	default:
		w.bytes = min(2*w.size(), queueMax)
	}
}

// shrink follows a flight that a queue has dropped.
func (w *window) shrink(flight int) {
	w.bytes = max(flight/2, segmentMax)
	w.hasLosses = true
}
