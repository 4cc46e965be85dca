package e2e

import (
	"errors"
	"os"
	"sync"
	"syscall"
	"time"
)

const (
	// probeEvery is the interval between two probes of the test machine.
	probeEvery = 50 * time.Millisecond
	// stallMin is the delay from which a probe counts as stalled. Shorter delays are normal on a busy machine, and
	// the product's limits have to absorb them.
	stallMin = 250 * time.Millisecond
	// stallMax bounds the time that is discounted from one measurement, so that every wait stays bounded.
	stallMax = 30 * time.Second
)

// stalls records when the test machine itself stood still. All daemons share its cores and its disk, so no replica
// can take over then, and the time does not count against the product's limits.
var stalls stallLog

type stallLog struct {
	mu   sync.Mutex
	past [][2]time.Time
	// due is when the running probe should have started; zero without a probe.
	due time.Time
}

// watch probes the machine until stop is called. Like a raft log, a probe overwrites a block and syncs it, on the file
// system of the clusters. It is late if the process gets no CPU or the disk does not respond.
func (s *stallLog) watch() (stop func() error, err error) {
	f, err := os.CreateTemp("", "ashlar-e2e-probe-")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	quit, done := make(chan struct{}), make(chan error)
	go func() {
		var err error
		for block := make([]byte, 4096); err == nil; {
			s.advance(time.Now(), time.Now().Add(probeEvery))
			select {
			case <-quit:
				done <- nil
				return
			case <-time.After(probeEvery):
			}
			if _, err = f.WriteAt(block, 0); err == nil {
				err = syscall.Fdatasync(int(f.Fd()))
			}
		}
		s.advance(time.Now(), time.Time{})
		done <- err
	}()
	return func() error { close(quit); return errors.Join(<-done, f.Close()) }, nil
}

// advance records the end of a probe, and when the next one is due.
func (s *stallLog) advance(now, due time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lateLocked(now) {
		s.past = append(s.past, [2]time.Time{s.due, now})
	}
	s.due = due
}

func (s *stallLog) lateLocked(now time.Time) bool {
	return !s.due.IsZero() && now.Sub(s.due) >= stallMin
}

// between returns for how long the machine stalled in an interval, including a stall that has not ended yet.
func (s *stallLog) between(from, to time.Time) (sum time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	add := func(begin, end time.Time) { sum += max(0, min(end.Sub(from), to.Sub(from))-max(begin.Sub(from), 0)) }
	for _, stall := range s.past {
		add(stall[0], stall[1])
	}
	if now := time.Now(); s.lateLocked(now) {
		add(s.due, now)
	}
	return min(sum, stallMax)
}

// Elapsed is time.Since without the stalls of the test machine. Use it to check a limit that the product promises.
func Elapsed(since time.Time) time.Duration {
	now := time.Now()
	return now.Sub(since) - stalls.between(since, now)
}
