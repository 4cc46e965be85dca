package notify

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
)

const channelTable, outboxTable = "channel", "outbox"

const channelsMax = 16

// sendTimeout bounds one attempt, also that of a test. Mail servers may pause on purpose.
const sendTimeout = 30 * time.Second

// Store is the part of a metastore.Store that a Notifier uses.
type Store interface {
	Load(ctx context.Context, table string, f func(key string, value []byte) error) error
	Commit(ctx context.Context, b *metastore.Batch) error
}

// Options configure a Notifier.
type Options struct {
	Store Store
	Log   *zap.Logger
	// Sealer is nil without a seal key.
	Sealer  *seal.Sealer
	Cluster Cluster
	// Hold is how long an alarm has to be raised, or to be gone, before channels are notified. The other delays follow from
	// it: see sender.
	Hold time.Duration
}

// Notifier holds the channels during one term. It is safe for concurrent use.
type Notifier struct {
	o       Options
	timeout time.Duration
	// send makes one attempt to deliver a message.
	send func(context.Context, *Settings, Secrets, *message) error
	view atomic.Pointer[view]
	// added wakes Run, and tests carries the tests for it to run.
	added chan struct{}
	tests chan func(context.Context)
	// turn holds one token. It serializes the changes of both tables, so that no outbox outlives its channel.
	turn chan struct{}

	mu struct {
		sync.Mutex
		// channels is keyed by name. It changes only under the turn.
		channels map[string]*sender
	}
}

// Open loads the channels. One that is damaged or cannot be unsealed is an alarm, and does not stop the cluster.
func Open(ctx context.Context, o Options) (*Notifier, error) {
	n := &Notifier{o: o, timeout: sendTimeout, send: send, added: make(chan struct{}, 1), tests: make(chan func(context.Context)), turn: make(chan struct{}, 1)}
	n.turn <- struct{}{}
	n.view.Store(&view{})
	n.mu.channels = map[string]*sender{}
	boxes := map[string]*outbox{}
	err := o.Store.Load(ctx, outboxTable, func(id string, stored []byte) error {
		if box := newOutbox(); metastore.Decode(stored, box) == nil { // a damaged one must not stop the cluster
			boxes[id] = box
		}
		return nil
	})
	return n, cmp.Or(err, o.Store.Load(ctx, channelTable, func(id string, stored []byte) error {
		r := &record{}
		if metastore.Decode(stored, r) != nil || r.ID != id || r.Name == "" {
			r = damagedRecord(id)
		}
		s := newSender(n, r, cmp.Or(boxes[id], newOutbox()))
		if _, err := r.unseal(o.Sealer); err != nil {
			now := time.Now()
			s.unusable = &Results{Failed: now, Error: err.Error(), Failing: true, FailingSince: now, Broken: true}
		}
		n.mu.channels[r.Name] = s
		return nil
	}))
}

// change runs f while it holds the turn.
func (n *Notifier) change(ctx context.Context, f func() error) error {
	select {
	case <-n.turn:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { n.turn <- struct{}{} }()
	return f()
}

// senders returns the channels, sorted by name.
func (n *Notifier) senders() []*sender {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.SortedFunc(maps.Values(n.mu.channels), func(a, b *sender) int { return cmp.Compare(a.Name, b.Name) })
}

func (n *Notifier) sender(name string) (*sender, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if s := n.mu.channels[name]; s != nil {
		return s, nil
	}
	return nil, apierr.New(apierr.NotFound, "there is no channel %.80q: see ashlar cluster notify list", name)
}

// Info describes a channel without its secrets; metav1.Channel explains the fields.
type Info struct {
	Name, Kind, Destination string
	Severity                events.Severity
	Heartbeat               time.Duration
	Created                 time.Time
	Queued                  int
	Results
}

// List returns the channels, sorted by name. A nil Notifier has none.
func (n *Notifier) List() (out []Info) {
	if n == nil {
		return nil
	}
	for _, s := range n.senders() {
		out = append(out, s.info())
	}
	return out
}

// Find returns the channel with a name.
func (n *Notifier) Find(name string) (Info, bool) {
	s, err := n.sender(name)
	if err != nil {
		return Info{}, false
	}
	return s.info(), true
}

// Add adds a channel.
func (n *Notifier) Add(ctx context.Context, settings Settings) (Info, error) {
	r := &record{Settings: settings, ID: newID(), Created: time.Now()}
	if err := r.complete(); err != nil {
		return Info{}, err
	}
	if err := r.seal(n.o.Sealer); err != nil {
		return Info{}, err
	}
	s := newSender(n, r, newOutbox())
	err := n.change(ctx, func() error {
		if _, exists := n.Find(r.Name); exists {
			return apierr.New(apierr.Exists, "channel %s already exists: choose another name, or remove it first (ashlar cluster notify remove %[1]s)", r.Name)
		}
		if len(n.senders()) >= channelsMax {
			return apierr.New(apierr.Exhausted, "the cluster has the maximum of %d channels: remove one (ashlar cluster notify list)", channelsMax)
		}
		var b metastore.Batch
		b.Put(channelTable, r.ID, r)
		if err := n.o.Store.Commit(ctx, &b); err != nil {
			return err
		}
		n.mu.Lock()
		defer n.mu.Unlock()
		n.mu.channels[r.Name] = s
		return nil
	})
	wait.Signal(n.added)
	return s.info(), err
}

// Remove removes a channel with its queue.
func (n *Notifier) Remove(ctx context.Context, name string) error {
	return n.change(ctx, func() error {
		s, err := n.sender(name)
		if err != nil {
			return err
		}
		var b metastore.Batch
		b.Delete(channelTable, s.ID)
		b.Delete(outboxTable, s.ID)
		if err := n.o.Store.Commit(ctx, &b); err != nil {
			return err
		}
		close(s.removed)
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.mu.channels, name)
		return nil
	})
}

// Update tells the channels the state of the cluster. It does not block. Calls must not overlap.
func (n *Notifier) Update(state State) {
	n.view.Store(n.view.Load().next(state, time.Now(), n.o.Hold))
	for _, s := range n.senders() {
		s.compare()
	}
}

// Run delivers messages until ctx is done. valid reports whether the term is certain not to have ended.
func (n *Notifier) Run(ctx context.Context, valid func() bool) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		for _, s := range n.senders() {
			if !s.running {
				s.running = true
				wg.Go(func() { s.run(ctx, valid) })
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-n.added:
		case test := <-n.tests:
			wg.Go(func() { test(ctx) })
		}
	}
}

var errRemoved = errors.New("the channel was removed")
