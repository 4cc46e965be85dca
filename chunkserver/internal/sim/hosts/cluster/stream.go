package cluster

import "time"

// stream is one direction of a connection: messages come in their order, each with a delay of its own. The process
// that reads the stream may stand still. When it goes on, it reads its streams in any order.
type stream struct {
	cl   *Cluster
	key  uint64   // tells it from the others
	to   *process // nil: it never stands still
	wait []message
	// busy: the timer runs, or a message is being taken.
	busy  bool
	timer *time.Timer
	// Held: nothing arrives before this time.
	Held time.Duration
	// cut: no new message is taken up. Messages on their way arrive.
	cut bool
}

type message struct {
	at   time.Duration
	take func()
}

func (cl *Cluster) stream(key uint64, to *process) *stream {
	return &stream{cl: cl, key: mix(key), to: to}
}

// sendLocked has take called when the message arrives.
func (s *stream) sendLocked(delay time.Duration, take func()) {
	if s.cut {
		return
	}
	at := s.cl.Now() + delay
	if n := len(s.wait); n > 0 {
		at = max(at, s.wait[n-1].at+1)
	}
	s.wait = append(s.wait, message{at, take})
	if !s.busy {
		s.busy = true
		s.setLocked()
	}
}

// setLocked has the timer run until the first message can be taken.
func (s *stream) setLocked() {
	d := max(s.wait[0].at-s.cl.Now(), 1)
	if s.timer == nil {
		s.timer = time.AfterFunc(d, s.arrive)
		return
	}
	s.timer.Reset(d)
}

// Backlog is the longest time until a resumed process reads a given stream.
const Backlog = 4 * time.Millisecond

// arrive takes the first message, unless the stream or its reader holds that back.
func (s *stream) arrive() {
	s.cl.Mu.Lock()
	now := s.cl.Now()
	back := max(s.wait[0].at, s.Held)
	if s.to != nil && s.to.until > now {
		back = max(back, s.to.until+s.cl.Between(1, Backlog, s.key))
	}
	if back > now {
		s.timer.Reset(back - now)
		s.cl.Mu.Unlock()
		return
	}
	take := s.wait[0].take
	s.wait = s.wait[1:]
	s.cl.Mu.Unlock()
	take()
	s.cl.Mu.Lock()
	defer s.cl.Mu.Unlock()
	s.busy = len(s.wait) > 0
	if s.busy {
		s.setLocked()
	}
}
