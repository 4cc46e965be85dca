package heartbeat

import "time"

// movingFor is how long heartbeats are sent at the shortest interval after Stepped.
const movingFor = time.Second

// Stepped reports that a step of a move or a takeover has ended. The next step begins only when a heartbeat has reported
// this one and another has fetched the order, so heartbeats are frequent for a while. It does not block.
func (b *Beat) Stepped() {
	b.stepped.Store(new(time.Now()))
	b.hurry()
}

func (b *Beat) moving() bool {
	at := b.stepped.Load()
	return at != nil && time.Since(*at) < movingFor
}
