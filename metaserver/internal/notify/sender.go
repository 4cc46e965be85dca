package notify

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// The delays of a sender in relation to the hold time, with their values at 30 s.
const (
	// gatherShare is how long a notice waits for others to share its message: 5 s.
	gatherShare = 6
	// retryShare is the first delay after a failure: 1 s. It doubles up to retryHolds: 5 minutes.
	retryShare, retryHolds = 30, 10
	// brokenHolds is how long a message must have failed for an alarm: 2 minutes.
	brokenHolds = 4
)

// sender delivers the messages of one channel.
type sender struct {
	*record
	n *Notifier
	// wake is signaled with each update of the alarms. removed is closed when the channel is removed.
	wake, removed chan struct{}
	// running belongs to Notifier.Run.
	running bool
	// trial is the last test, or nil.
	trial atomic.Pointer[trial]
	// unusable replaces the results if this term cannot deliver any message. It is not stored, because the next term may
	// have the right seal key.
	unusable *Results

	mu struct {
		sync.Mutex
		*outbox
		// gathering is when the first of the waiting notices was queued, or zero.
		gathering time.Time
		// next is the earliest time of the next attempt, and delay the current backoff.
		next  time.Time
		delay time.Duration
	}
}

func newSender(n *Notifier, r *record, box *outbox) *sender {
	s := &sender{record: r, n: n, wake: make(chan struct{}, 1), removed: make(chan struct{})}
	s.mu.outbox = box
	return s
}

func (s *sender) info() Info {
	s.mu.Lock()
	defer s.mu.Unlock()
	results := *cmp.Or(s.unusable, &s.mu.Results)
	results.Delivered = s.mu.Delivered
	return Info{
		Name: s.Name, Kind: s.kind(), Destination: s.destination(), Severity: s.Severity, Heartbeat: s.heartbeat(), Created: s.Created,
		Queued: s.mu.queued(), Results: results,
	}
}

// compare queues the changes of the alarms. It is not part of run, so that a receiver that hangs misses nothing.
func (s *sender) compare() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.heartbeat() == 0 {
		s.mu.compare(s.n.view.Load(), &s.Settings, s.n.o.Hold)
	}
	wait.Signal(s.wake)
}

// run delivers messages until ctx is done or the channel is removed.
func (s *sender) run(ctx context.Context, valid func() bool) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.removed:
			return
		case <-s.wake:
		}
		m := s.due(time.Now())
		if err := s.store(ctx); err != nil && !errors.As(err, new(*metastore.RefusedError)) || m == nil || !valid() {
			continue
		}
		began := time.Now()
		err := s.attempt(ctx, m)
		if ctx.Err() == nil {
			s.attempted(began, err)
			_ = s.store(ctx) // the next round tries again
		}
	}
}

// attempt delivers a message while it keeps storing the notices that are queued meanwhile.
func (s *sender) attempt(ctx context.Context, m *message) error {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() { done <- s.deliver(ctx, m, s.n.timeout) })
	for {
		select {
		case err := <-done:
			return err
		case <-s.removed:
			return errRemoved
		case <-s.wake:
			_ = s.store(ctx) // the next round tries again
		}
	}
}

// due returns the message to send now, or nil.
func (s *sender) due(now time.Time) *message {
	s.mu.Lock()
	defer s.mu.Unlock()
	o, v := &s.n.o, s.n.view.Load()
	if s.mu.hasNews() && s.mu.gathering.IsZero() {
		s.mu.gathering = now
	}
	switch {
	case now.Before(s.mu.next):
		return nil
	case s.heartbeat() != 0 && !v.settled.IsZero(): // metaservers that keep failing over report no alarms, so they must not seem alive
		return newMessage(kindHeartbeat, o.Cluster, v.console)
	case s.mu.Sending == nil && !s.mu.gathering.IsZero() && now.Sub(s.mu.gathering) >= o.Hold/gatherShare:
		s.mu.frame(newMessage(kindAlarms, o.Cluster, v.console))
		s.mu.gathering = time.Time{}
	}
	return s.mu.Sending
}

// deliver makes one attempt.
func (s *sender) deliver(ctx context.Context, m *message, timeout time.Duration) error {
	secrets, err := s.unseal(s.n.o.Sealer)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return s.n.send(ctx, &s.Settings, secrets, m)
}

// noteLocked records the outcome of an attempt, and reports whether the message was delivered.
func (s *sender) noteLocked(err error) bool {
	r := &s.mu.Results
	now := time.Now()
	if err != nil && (!r.Failing || r.Error != err.Error()) {
		s.n.o.Log.Warn("cannot deliver a notification", zap.String("channel", s.Name), zap.Error(err))
	}
	r.Failing = err != nil
	s.mu.unstored = true
	if err != nil {
		r.Failed, r.Error = now, err.Error()
	}
	if err != nil && !errors.As(err, new(partialError)) {
		return false
	}
	r.Delivered = now
	return true
}

// attempted records the outcome of an attempt, and schedules the next one.
func (s *sender) attempted(began time.Time, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := &s.mu.Results
	hold := s.n.o.Hold
	now := time.Now()
	if errors.Is(err, errRemoved) {
		return
	}
	if s.noteLocked(err) {
		s.mu.Sending = nil
		r.FailingSince = time.Time{}
		r.Broken = false
		s.mu.next = began.Add(s.heartbeat())
		s.mu.delay = 0
		return
	}
	if r.FailingSince.IsZero() {
		r.FailingSince = now
	}
	r.Broken = r.Broken || now.Sub(r.FailingSince) >= brokenHolds*hold
	s.mu.delay = min(max(2*s.mu.delay, hold/retryShare), retryHolds*hold)
	if s.heartbeat() != 0 {
		s.mu.delay = min(s.mu.delay, s.heartbeat())
	}
	s.mu.next = now.Add(s.mu.delay)
	var pause pauseError
	if errors.As(err, &pause) {
		s.mu.next = now.Add(max(s.mu.delay, pause.pause))
	}
}

// store writes the outbox if it has changed.
func (s *sender) store(ctx context.Context) error {
	s.mu.Lock()
	if !s.mu.unstored {
		s.mu.Unlock()
		return nil
	}
	box, err := json.Marshal(s.mu.outbox)
	s.mu.unstored = false
	s.mu.Unlock()
	if err == nil {
		err = s.n.change(ctx, func() error {
			if current, _ := s.n.sender(s.Name); current != s {
				return errRemoved
			}
			var b metastore.Batch
			b.Put(outboxTable, s.ID, json.RawMessage(box))
			return s.n.o.Store.Commit(ctx, &b)
		})
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.unstored = s.mu.unstored || err != nil
	return err
}
