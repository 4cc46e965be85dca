package election

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
)

// Intervals and limits.
const (
	// retryPause is the pause between two rounds.
	retryPause = 500 * time.Millisecond
	// revokeMax is the timeout for revoking the lease after a round. On failure, the next round starts by retrying it.
	revokeMax = time.Second
	// reachMax is the timeout of the read that starts a round.
	reachMax = 30 * time.Second
	// watchPause is the pause before the watch on the candidates is restarted.
	watchPause = 50 * time.Millisecond
	// pollEvery is the interval at which the candidates are polled, in case the member that serves the watch hangs.
	pollEvery = time.Second
	// candidatesMax limits the number of candidates that are read.
	candidatesMax = 64
)

// Candidate describes a metaserver to the others in the election.
type Candidate struct {
	Name    string `json:"name"`
	Address string `json:"address"`
	Version string `json:"version"`
	// Level is the newest feature level that the candidate supports.
	Level uint32 `json:"level,omitempty"`
	// SinceUnixMs is when the candidate joined the election, for display.
	SinceUnixMs int64 `json:"since_unix_ms"`
	// RotatesSealKey is always set. A metaserver of level 8 replaces the seal key only if all candidates have it.
	RotatesSealKey bool `json:"rotates_seal_key,omitempty"`
	// AcceptsLostSecrets is the setting accept-lost-secrets.
	AcceptsLostSecrets bool `json:"accepts_lost_secrets,omitempty"`
	// Hardware has the ids of the candidate's machine, separated by spaces. Metaservers of level 8 omit it.
	Hardware string `json:"hardware,omitempty"`
	// Instance identifies the process, in hexadecimal digits; New sets it.
	Instance string `json:"instance,omitempty"`

	// Revision is the last change of the candidate's key. It rises when the candidate joins again, and when its lease changes.
	Revision int64 `json:"-"`
	// Slow is true while the key has the long lease. It then stays for up to a minute after the candidate has failed.
	Slow bool `json:"-"`
	key  string
}

// Pausing is an error from lead that says how long the candidate should stay out of the election.
type Pausing interface {
	error
	Pause() time.Duration
}

// Options configure an Election.
type Options struct {
	// Etcd is borrowed, not closed.
	Etcd *etcdclient.Client
	// Prefix is the key of the election, without a trailing slash.
	Prefix string
	// Self describes this candidate to the others.
	Self Candidate
	// TTL is the time to live of the short lease, in whole seconds and at least 1 s; 0 means 5 s.
	TTL time.Duration
	// Eligible is called before each campaign, and keeps the candidate out of the election while it fails. It may be nil.
	Eligible func(context.Context) error
	// Log must not be nil.
	Log *zap.Logger
}

// Election is one candidate's part in the election. Run campaigns; Active and Candidates return the known candidates.
type Election struct {
	o        Options
	instance Instance
	// current is the latest candidacy, or nil. leading is set while lead runs.
	current atomic.Pointer[Term]
	leading atomic.Bool
	// unrevoked holds the last term's leases until they are revoked. released is set once the previous process's lease is
	// gone. Run owns both.
	unrevoked []clientv3.LeaseID
	released  bool
	// again is set if the last term ended with a Pausing error, as the next one probably will. Run owns it.
	again bool
	// hurry ends the pause between two rounds.
	hurry chan struct{}

	mu struct {
		sync.Mutex
		candidates []Candidate   // the first is active
		read       time.Time     // when they were read
		first      int64         // the CreateRevision of the first candidate's key, 0 if unknown
		changed    chan struct{} // closed when first changes
		// rejoining are the standbys whose keys PutNext has deleted at the time moved.
		rejoining []Candidate
		moved     time.Time
	}
}

// New returns a candidate that does not campaign until Run is called.
func New(o Options) *Election {
	if o.TTL <= 0 {
		o.TTL = 5 * time.Second
	}
	o.TTL = max(o.TTL.Truncate(time.Second), time.Second)
	e := &Election{o: o, hurry: make(chan struct{}, 1)}
	e.mu.changed = make(chan struct{})
	_, _ = rand.Read(e.instance[:]) // crypto/rand.Read never returns an error
	e.o.Self.Instance = hex.EncodeToString(e.instance[:])
	return e
}

// Active returns the candidate last known to be active; ok is false if there is none.
func (e *Election) Active() (c Candidate, ok bool) {
	all := e.Candidates()
	if len(all) == 0 {
		return Candidate{}, false
	}
	return all[0], true
}

// Candidates returns the known candidates, the active one first. A standby that has lost contact with etcd knows none.
func (e *Election) Candidates() []Candidate {
	t := e.current.Load()
	inContact := e.leading.Load() || t != nil && t.Valid()
	e.mu.Lock()
	defer e.mu.Unlock()
	if !inContact && time.Since(e.mu.read) > pollEvery+e.o.TTL {
		return nil
	}
	return e.withRejoiningLocked(slices.Clone(e.mu.candidates))
}

// Run campaigns, again after each term, until ctx is done, and returns ctx's error.
//
// It calls lead for each term, with a context that is canceled when the term ends. lead must then stop its goroutines
// and return promptly, after which Run revokes the lease and thus deletes the key. An error from lead ends the term and
// is logged.
//
// If m is not nil, Run first revokes the previous process's lease, and records its own leases for the next process.
func (e *Election) Run(ctx context.Context, m *TermFile, lead func(context.Context, *Term) error) error {
	var wg sync.WaitGroup
	wg.Go(func() { e.observe(ctx) })
	defer wg.Wait()
	last := ""
	e.released = m == nil
	for {
		// While etcd is unreachable, every round fails with the same error, which is logged once.
		err := e.round(ctx, m, lead)
		if err != nil && ctx.Err() == nil && err.Error() != last {
			last = err.Error()
			e.o.Log.Warn("not active, retrying", zap.Error(err))
		}
		rest := retryPause
		var p Pausing
		e.again = errors.As(err, &p)
		if e.again {
			rest = p.Pause()
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-e.hurry:
		case <-time.After(rest):
		}
	}
}

// Hurry ends the pause before the next round.
func (e *Election) Hurry() {
	wait.Signal(e.hurry)
}

// round campaigns once, from granting a lease to revoking it.
func (e *Election) round(ctx context.Context, m *TermFile, lead func(context.Context, *Term) error) error {
	// Otherwise the old key would precede the new one.
	if err := e.revokeLast(ctx); err != nil {
		return fmt.Errorf("revoking the previous term's lease: %w", err)
	}
	cluster, err := e.reach(ctx)
	if err != nil {
		return fmt.Errorf("reading from etcd: %w", err)
	}
	if !e.released { // etcd responds now; it may have started after this process, for example after a power failure
		err := e.release(ctx, m)
		e.released = err == nil
		if !e.released {
			e.o.Log.Debug("cannot revoke the previous process's lease yet", zap.Error(err))
		}
	}
	if e.o.Eligible != nil {
		if err := e.o.Eligible(ctx); err != nil {
			return err
		}
	}

	t, err := e.newTerm(ctx, cluster)
	if err != nil {
		return fmt.Errorf("granting a lease: %w", err)
	}
	if m != nil {
		note := TermNote{Etcd: cluster, Prefix: e.o.Prefix, Lease: int64(t.long.id), Instance: e.instance}
		if err := m.Store(note); err != nil {
			e.o.Log.Warn("cannot record the lease in the data directory: a restart after a kill will wait for it to expire", zap.Error(err))
		}
	}
	e.current.Store(t)
	roundCtx, endRound := context.WithCancelCause(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { endRound(t.keep(roundCtx)) })
	defer func() {
		endRound(nil)
		wg.Wait()
		e.unrevoked = t.leases()
		brief, cancel := context.WithTimeout(context.WithoutCancel(ctx), revokeMax)
		defer cancel()
		if err := e.revokeLast(brief); err != nil {
			e.o.Log.Debug("cannot revoke the lease yet", zap.Error(err))
		}
	}()
	select {
	case <-t.joined:
	case <-roundCtx.Done():
		return fmt.Errorf("joining the election: %w", context.Cause(roundCtx))
	}
	if err := e.await(roundCtx, t.Revision()); err != nil {
		return fmt.Errorf("waiting to be elected: %w", err)
	}
	return e.term(roundCtx, t, lead)
}

// reach returns etcd's cluster id as soon as it has a quorum. It fails after reachMax, so that the log shows an outage.
func (e *Election) reach(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, reachMax)
	defer cancel()
	r, err := e.o.Etcd.Get(ctx, e.o.Prefix, clientv3.WithCountOnly())
	if err != nil {
		return 0, err
	}
	return r.Header.GetClusterId(), nil
}

// newTerm grants the long lease of a term. Its key does not exist yet.
func (e *Election) newTerm(ctx context.Context, cluster uint64) (*Term, error) {
	value, err := json.Marshal(e.o.Self)
	if err != nil {
		return nil, err
	}
	long, err := grant(ctx, e.o.Etcd, max(e.o.TTL, longTTL))
	if err != nil {
		return nil, err
	}
	return &Term{
		etcd: e.o.Etcd, log: e.o.Log, cluster: cluster, key: e.keyOf(long.id), value: string(value), ttl: e.o.TTL, long: long,
		joined: make(chan struct{}), lost: make(chan struct{}),
	}, nil
}

// keyOf returns a candidate's key, as the recipe names it.
func (e *Election) keyOf(lease clientv3.LeaseID) string {
	return fmt.Sprintf("%s/%x", e.o.Prefix, lease)
}

// await waits until the key with the given CreateRevision is the first.
func (e *Election) await(ctx context.Context, revision int64) error {
	for {
		e.mu.Lock()
		first, changed := e.mu.first, e.mu.changed
		e.mu.Unlock()
		if first == revision {
			return nil
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-changed:
		}
	}
}

// revokeLast revokes the last term's leases after its workers have stopped, so that no candidate has to wait for them to
// expire.
func (e *Election) revokeLast(ctx context.Context) error {
	for len(e.unrevoked) > 0 {
		if err := e.revoke(ctx, e.unrevoked[0]); err != nil {
			return err
		}
		e.unrevoked = e.unrevoked[1:]
	}
	return nil
}

// revoke revokes a lease. A lease that no longer exists is not an error.
func (e *Election) revoke(ctx context.Context, lease clientv3.LeaseID) error {
	_, err := etcdclient.Write(ctx, e.o.Etcd, func(ctx context.Context, c *clientv3.Client) (*clientv3.LeaseRevokeResponse, error) {
		return c.Revoke(ctx, lease)
	})
	if errors.Is(err, rpctypes.ErrLeaseNotFound) {
		return nil
	}
	return err
}

// term calls lead after this candidate has won the election.
func (e *Election) term(ctx context.Context, t *Term, lead func(context.Context, *Term) error) error {
	if _, err := etcdclient.Read(ctx, e.o.Etcd, t.check); err != nil {
		return fmt.Errorf("rereading the election key: %w", err)
	}
	if err := t.awaitValid(ctx); err != nil {
		return err
	}
	e.leading.Store(true)
	defer e.leading.Store(false)
	level := zap.InfoLevel
	if e.again {
		level = zap.DebugLevel
	}
	e.o.Log.Log(level, "active", zap.Int64("revision", t.Revision()))
	err := lead(ctx, t)
	e.o.Log.Log(level, "no longer active", zap.Int64("revision", t.Revision()), zap.Error(err))
	return err
}

// observe updates the list of candidates until ctx is done.
func (e *Election) observe(ctx context.Context) {
	for ctx.Err() == nil {
		if err := e.observeOnce(ctx); err != nil && ctx.Err() == nil {
			e.o.Log.Debug("observing the election", zap.Error(err))
			e.set(nil, 0)
			_ = wait.Sleep(ctx, retryPause)
		}
	}
}

// observeOnce watches the candidates until the watch ends or the client fails over to another etcd member.
func (e *Election) observeOnce(ctx context.Context) error {
	revision, err := e.read(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	member := e.o.Etcd.Current()
	changes := make(chan struct{}, 1)
	wg.Go(func() {
		defer close(changes)
		watch(ctx, member, e.o.Prefix+"/", revision+1, changes)
	})
	again := time.NewTicker(pollEvery)
	defer again.Stop()
	for open := true; open && e.o.Etcd.Current() == member; {
		select {
		case _, open = <-changes:
		case <-again.C:
		case <-ctx.Done():
			return ctx.Err()
		}
		if _, err := e.read(ctx); err != nil {
			return err
		}
	}
	return wait.Sleep(ctx, watchPause)
}

// read reads the candidates, and returns etcd's revision.
func (e *Election) read(ctx context.Context) (int64, error) {
	r, err := e.o.Etcd.Get(ctx, e.o.Prefix+"/", clientv3.WithPrefix(), clientv3.WithLimit(candidatesMax),
		clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend))
	if err != nil {
		return 0, err
	}
	list := make([]Candidate, 0, len(r.Kvs))
	first := int64(0)
	for i, kv := range r.Kvs {
		if i == 0 {
			first = kv.CreateRevision
		}
		var c Candidate
		if json.Unmarshal(kv.Value, &c) == nil {
			c.key, c.Revision = string(kv.Key), kv.ModRevision
			c.Slow = c.key == e.keyOf(clientv3.LeaseID(kv.Lease))
			list = append(list, c)
		}
	}
	e.set(list, first)
	return r.Header.Revision, nil
}

func (e *Election) set(list []Candidate, first int64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.mu.candidates = list
	e.mu.read = time.Now()
	if e.mu.first != first {
		e.mu.first = first
		close(e.mu.changed)
		e.mu.changed = make(chan struct{})
	}
}
