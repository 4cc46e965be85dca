package notify

import "context"

// trial is the delivery of a test message. It outlasts the call, because clients repeat a call that takes a few seconds.
type trial struct {
	request string
	// done is closed when failure is set.
	done    chan struct{}
	failure string
}

// Test sends a test message, and returns why it was not delivered, or "" if it was. Calls with the same request name share
// one message. admit is called before a message is sent, and may reject the call.
func (n *Notifier) Test(ctx context.Context, name, request string, admit func(context.Context) error) (failure string, err error) {
	s, err := n.sender(name)
	if err != nil {
		return "", err
	}
	t := s.trial.Load()
	if t == nil || request == "" || t.request != request {
		if err := admit(ctx); err != nil {
			return "", err
		}
		t = &trial{request: request, done: make(chan struct{})}
		select {
		case n.tests <- func(ctx context.Context) { s.try(ctx, t) }:
			s.trial.Store(t)
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
	select {
	case <-t.done:
		return t.failure, nil
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// try delivers a test message. After a success, a message that has failed is retried at once.
func (s *sender) try(ctx context.Context, t *trial) {
	err := s.deliver(ctx, newMessage(kindTest, s.n.o.Cluster, s.n.view.Load().console), s.n.timeout)
	if ctx.Err() != nil { // the term is over, which also ends the calls that wait
		return
	}
	defer close(t.done)
	if err != nil {
		t.failure = err.Error()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.noteLocked(err) && s.mu.delay != 0 {
		s.mu.next = s.mu.Delivered
	}
}
