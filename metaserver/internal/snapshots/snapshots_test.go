package snapshots

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// rig has the volumes a and b in the copysets 1 and 2, and one term after the other.
type rig struct {
	*Snapshots
	t     *testing.T
	etcd  *clientv3.Client
	terms int
	stop  func()
	// ahead is added to the clock. gone: b is deleted for good.
	ahead atomic.Int64
	gone  atomic.Bool
	// keepBelow is Volume.KeepBelow of a and b.
	keepBelow atomic.Uint64
	mu        sync.Mutex
	// fault, if not nil, comes before each step and may refuse it.
	fault func(ctx context.Context, c layout.CopysetID, step cut.Step, n uint64) error
	// versions are those of the copysets, as "copyset volume cut".
	versions map[string]bool
}

func newRig(t *testing.T) *rig {
	r := &rig{t: t, etcd: testetcd.New(t, "10.0.0.250:2379").Client(), versions: map[string]bool{}, stop: func() {}}
	t.Cleanup(func() { r.stop() })
	r.term()
	return r
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// term ends the present term, and begins the next one.
func (r *rig) term() {
	r.t.Helper()
	r.stop()
	r.terms++
	ctx, cancel := context.WithCancel(context.Background())
	prefix := "/" + r.t.Name()
	key := fmt.Sprint(prefix, "/election/", r.terms)
	put, err := r.etcd.Put(ctx, key, "")
	r.must(err)
	store, err := metastore.Open(ctx, metastore.Options{
		Etcd: etcdclient.Of(r.etcd), Prefix: prefix, ElectionKey: key, Revision: put.Header.Revision, Valid: func() bool { return true },
	})
	r.must(err)
	r.Snapshots, err = Open(ctx, Options{
		Store: store, Writer: metastore.NewWriter(store, func() {}), Volumes: r, Copysets: r, Log: zap.NewNop(),
		Now: func() time.Time {
			return time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC).Add(time.Duration(r.ahead.Load()))
		},
	})
	r.must(err)
	var wg sync.WaitGroup
	s := r.Snapshots
	wg.Go(func() { _ = s.Run(ctx) })
	r.stop = func() { cancel(); wg.Wait() }
}

// farFirst is the id of the first of the volumes far10, far11 and so on. They lie in copyset 3.
const farFirst = 10

func (r *rig) Named(name string) (*Volume, error) {
	id := strings.Index(" ab", name)
	_, _ = fmt.Sscanf(name, "far%d", &id) // another name leaves the id
	if v := r.Get(layout.VolumeID(max(id, 0))); v != nil {
		return v, nil
	}
	return nil, apierr.New(apierr.NotFound, "there is no volume %q", name)
}

func (r *rig) Get(id layout.VolumeID) *Volume {
	if id >= farFirst {
		return &Volume{Name: fmt.Sprintf("far%d", id), Map: &layout.Map{Volume: id, Size: 1 << 30, Ranges: []layout.Range{{Chunks: 64, Copysets: []layout.CopysetID{3}}}}}
	}
	if id != 1 && (id != 2 || r.gone.Load()) {
		return nil
	}
	return &Volume{Name: " ab"[id : id+1], KeepBelow: r.keepBelow.Load(), Map: &layout.Map{Volume: id, Size: 1 << 30, Ranges: []layout.Range{{Chunks: 64, Copysets: []layout.CopysetID{1, 2}}}}}
}

func (r *rig) Trashed() []layout.VolumeID { return []layout.VolumeID{farFirst + 1, farFirst} }

func (r *rig) Admit(layout.VolumeID, Operation) error { return nil }

func (r *rig) Awaited(layout.Base) bool { return false }

func (r *rig) Step(ctx context.Context, c layout.CopysetID, step cut.Step, n uint64, volumes []layout.VolumeID) error {
	r.mu.Lock()
	fault := r.fault
	r.mu.Unlock()
	if fault != nil {
		if err := fault(ctx, c, step, n); err != nil {
			return err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, v := range volumes {
		key := fmt.Sprint(c, v, n)
		switch step {
		case cut.Drop:
			delete(r.versions, key)
		case cut.Hold:
			r.versions[key] = true
		}
	}
	return nil
}

func (r *rig) inject(f func(ctx context.Context, c layout.CopysetID, step cut.Step, n uint64) error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.fault = f
}

func (r *rig) create(name, call string, volumes ...string) error {
	_, err := r.Create(metastore.WithRequest(r.t.Context(), call), &CreateRequest{Volumes: volumes, Name: name, Call: call})
	return err
}

func (r *rig) schedule(every time.Duration, keep string, volumes ...string) error {
	_, err := r.Schedules.Set(r.t.Context(), &ScheduleRequest{Volumes: volumes, Every: every, Keep: keep})
	return err
}

// settles waits until the records are as wanted, and the copysets have that many versions.
func (r *rig) settles(want string, versions int) {
	r.t.Helper()
	for began := time.Now(); ; time.Sleep(5 * time.Millisecond) {
		var got []string
		all, err := r.List("")
		r.must(err)
		for _, v := range all {
			for _, rec := range v.Records {
				got = append(got, fmt.Sprintf("%s@%s %d %s", v.Name, rec.Name, rec.Cut, rec.State))
			}
		}
		r.mu.Lock()
		have := len(r.versions)
		r.mu.Unlock()
		if strings.Join(got, ", ") == want && have == versions {
			return
		}
		if time.Since(began) > time.Minute {
			r.t.Fatalf("%q with %d versions, want %q with %d", got, have, want, versions)
		}
	}
}

func (r *rig) refused(err error, text string) {
	r.t.Helper()
	if !errors.As(err, new(*apierr.Error)) || !strings.Contains(err.Error(), text) {
		r.t.Errorf("%v, want a refusal with %q", err, text)
	}
}

var errSilent = errors.New("no answer")

// TestFailedCuts: a cut that fails is dropped everywhere, and the next one has another number.
func TestFailedCuts(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.inject(func(_ context.Context, c layout.CopysetID, step cut.Step, n uint64) error {
			switch {
			case c == 2 && (n == 1 && step == cut.Hold || n == 2 && step == cut.Keep):
				return errSilent
			case c == 2 && n == 3 && step == cut.Hold:
				return &UsedError{Last: 70}
			}
			return nil
		})
		r.must(r.create("x", "", "b", "a"))
		r.settles("a@x 71 ready, b@x 71 ready", 4)
		for step, text := range map[cut.Step]string{cut.Wake: "copyset 2 has no quorum", cut.Keep: "failed 5 times, most recently at copyset 2"} {
			r.inject(func(_ context.Context, c layout.CopysetID, s cut.Step, _ uint64) error {
				if c == 2 && s == step {
					return errSilent
				}
				return nil
			})
			r.refused(r.create("y", "", "a"), text)
			r.settles("a@x 71 ready, b@x 71 ready", 4)
		}
	})
}

// TestNextTerm: the next metaserver drops a cut that was under way, and goes on with deletions. A repeated call takes one snapshot.
func TestNextTerm(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.must(r.create("old", "call 1", "a", "b"))
		keeping := make(chan struct{}, 2)
		r.inject(func(ctx context.Context, c layout.CopysetID, step cut.Step, _ uint64) error {
			if step == cut.Keep {
				keeping <- struct{}{}
				<-ctx.Done()
			}
			if step == cut.Drop && c == 2 {
				return errSilent
			}
			return ctx.Err()
		})
		if untold, err := r.Delete(t.Context(), []string{"b"}, "old"); err != nil || !slices.Equal(untold, []layout.CopysetID{2}) {
			t.Errorf("%v, %v", untold, err)
		}
		failed := make(chan error, 1)
		go func() { failed <- r.create("new", "call 2", "a") }()
		<-keeping
		r.stop()
		if <-failed == nil {
			t.Error("the snapshot was taken without a KEEP")
		}
		r.inject(nil)
		r.term()
		r.settles("a@old 1 ready", 2)
		for range 2 {
			r.must(r.create("new", "call 2", "a"))
			r.must(r.create("new", "call 2", "a"))
			r.settles("a@old 1 ready, a@new 3 ready", 4)
			r.term()
		}
		r.refused(r.create("new", "call 3", "a"), "snapshot a@new already exists")
	})
}

// TestCallerLeaves: a cut goes on without its caller. Another one of the same volume waits for it.
func TestCallerLeaves(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx, leave := context.WithCancel(t.Context())
		goOn := make(chan struct{})
		r.inject(func(_ context.Context, _ layout.CopysetID, step cut.Step, n uint64) error {
			if step == cut.Wake && n == 1 {
				leave()
				<-goOn
			}
			return nil
		})
		if _, err := r.Create(ctx, &CreateRequest{Volumes: []string{"a"}, Name: "x", Call: "1"}); !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		time.AfterFunc(50*time.Millisecond, func() { close(goOn) })
		r.refused(r.create("x", "2", "a", "b"), "snapshot a@x already exists")
		r.settles("a@x 1 ready", 2)
	})
}

func TestRefusals(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.refused(r.create("x", ""), "the volume name is missing")
		r.refused(r.create("x", "", "a", "a"), "specified twice")
		r.refused(r.create("x", "", slices.Repeat([]string{"a"}, 65)...), "the limit per snapshot is 64")
		r.refused(r.create("a@b", "", "a"), "is not a valid snapshot name")
		for i := range perVolumeMax {
			r.must(r.create(fmt.Sprint("s", i), "", "a"))
		}
		r.refused(r.create("x", "", "b", "a"), "has reached the limit of 256 snapshots")
		_, err := r.Delete(t.Context(), []string{"a", "b"}, "s1")
		r.refused(err, "there is no snapshot b@s1")
		if _, _, _, err := r.Show("a", "s1"); err != nil {
			t.Error(err)
		}
		r.refused(r.schedule(time.Second, "1", "a"), "from one minute to one year")
	})
}

// TestUnrecorded: only versions without a record are deleted. The records of a volume that is gone go too.
func TestUnrecorded(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.must(r.create("x", "", "a", "b"))
		r.must(r.Step(t.Context(), 1, cut.Hold, 9, []layout.VolumeID{1}))
		_, err := r.DeleteUnrecorded(t.Context(), 1, []uint64{1, 9})
		r.must(err)
		r.settles("a@x 1 ready, b@x 1 ready", 4)
		r.gone.Store(true)
		r.deleter.orphans(t.Context())
		r.gone.Store(false)
		r.term()
		r.must(r.create("y", "", "a"))
		r.settles("a@x 1 ready, a@y 10 ready", 6)
	})
}

// TestSchedule: each period gets one snapshot, also across terms, and missed periods get none. Only the schedule's own snapshots go.
func TestSchedule(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		tick := func() { // saves the wait for the runner's next tick
			if testing.Short() {
				r.Schedules.work(t.Context())
			}
		}
		r.must(r.create("mine", "", "a"))
		r.must(r.schedule(time.Hour, "2", "a", "b"))
		tick()
		r.settles("a@mine 1 ready, a@auto-20261201-000000 2 ready, b@auto-20261201-000000 2 ready", 6)
		r.term()
		r.pass(59 * time.Minute)
		r.Schedules.work(t.Context())
		r.must(r.schedule(0, "", "b"))
		r.pass(5 * time.Hour)
		tick()
		const left = "a@mine 1 ready, a@auto-20261201-000000 2 ready, a@auto-20261201-050000 3 ready, b@auto-20261201-000000 2 ready"
		r.settles(left, 8)

		r.inject(func(context.Context, layout.CopysetID, cut.Step, uint64) error { return errSilent })
		r.pass(6 * time.Hour)
		tick()
		for began := time.Now(); !strings.Contains(r.Schedules.List()[0].Failure, "has no quorum"); time.Sleep(5 * time.Millisecond) {
			if time.Since(began) > time.Minute {
				t.Fatalf("%+v", r.Schedules.List())
			}
		}
		r.settles(left, 8)
		r.inject(nil)
		r.ahead.Add(int64(time.Minute))
		r.settles("a@mine 1 ready, a@auto-20261201-050000 3 ready, a@auto-20261201-060100 5 ready, b@auto-20261201-000000 2 ready", 8)
	})
}
