package catalog

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// pathCall is a call of Attach, or of Number if gateway is 0.
type pathCall struct {
	gateway   uint64
	volume    layout.VolumeID
	host      int
	had, seen layout.Epoch
}

type pathResult struct {
	id    layout.InitiatorID
	epoch layout.Epoch
	err   error
}

func (r *rig) call(ctx context.Context, c pathCall) pathResult {
	name := fmt.Sprint("iqn.2026-11.com.example:h", c.host)
	if c.gateway == 0 {
		id, epoch, err := r.Attachments.Number(ctx, c.volume, name, 0)
		return pathResult{id, epoch, err}
	}
	a, _, err := r.Attachments.Attach(ctx, c.gateway, c.volume, name, 0, c.had, c.seen)
	if err != nil {
		return pathResult{err: err}
	}
	return pathResult{id: a.InitiatorID, epoch: a.Epoch}
}

// holdTurn keeps all changes waiting until release is called.
func (r *rig) holdTurn() (release func()) {
	held, released := make(chan struct{}), make(chan struct{})
	go func() {
		_ = r.w.Update(r.t.Context(), func(*metastore.Tx) error { // it stores nothing
			close(held)
			<-released
			return nil
		})
	}()
	<-held
	return func() { close(released) }
}

// together queues the calls in their order before the first one is decided.
func (r *rig) together(calls ...pathCall) []pathResult {
	results := make([]pathResult, len(calls))
	release := r.holdTurn()
	var wg sync.WaitGroup
	for i, c := range calls {
		wg.Go(func() { results[i] = r.call(r.t.Context(), c) })
		synctest.Wait()
	}
	release()
	wg.Wait()
	return results
}

// openVolumes maps the volume a and a new volume b in a target that allows any initiator.
func (r *rig) openVolumes() (a, b layout.VolumeID) {
	const target = "iqn.2026-11.com.example:open"
	ctx := r.t.Context()
	r.must(r.createSmall("b"))
	r.must(errorOf(r.Targets.Create(ctx, target, "")))
	r.must(errorOf(r.Targets.MapVolumes(ctx, target, []string{"a", "b"}, MapOptions{})))
	r.must(errorOf(r.Targets.Allow(ctx, target, Grant{Name: "*"}, Consent{Open: true})))
	return r.volume("a").ID, r.volume("b").ID
}

// TestBatchEqualsSingleCalls: calls that share transactions have the results of separate ones, also at each limit, and
// the next term finds the same records.
func TestBatchEqualsSingleCalls(t *testing.T) {
	t.Parallel()
	const left = 20 // below a limit
	attach := func(r *rig, volume layout.VolumeID, n int, wildcard bool) {
		for i := range n {
			r.Attachments.setLocked(&Attachment{Volume: volume, InitiatorID: layout.InitiatorID(10_000 + i), Any: wildcard})
		}
	}
	name := func(r *rig, n int) {
		for i := range n {
			r.Attachments.mu.initiators[fmt.Sprint(i)] = layout.InitiatorID(10_000 + i)
		}
	}
	for limit, fill := range map[string]func(r *rig, a layout.VolumeID){
		"none":                    func(*rig, layout.VolumeID) {},
		"wildcard of a volume":    func(r *rig, a layout.VolumeID) { attach(r, a, volumeWildcardMax-left, true) },
		"initiators of a volume":  func(r *rig, a layout.VolumeID) { attach(r, a, volumeAttachmentsMax-left, false) },
		"attachments":             func(r *rig, _ layout.VolumeID) { r.Attachments.mu.pairs = clusterAttachmentsMax/wildcardShare - left },
		"initiators of a cluster": func(r *rig, _ layout.VolumeID) { name(r, clusterInitiatorsMax/wildcardShare-left) },
	} {
		t.Run(limit, func(t *testing.T) {
			run := func(batched bool) (results []string, refused int, transactions uint64) {
				simnet.Test(t, func(t *testing.T) {
					r := newRig(t)
					a, b := r.openVolumes()
					r.preload(func() { fill(r, a) })
					calls := randomPathCalls(a, b)
					before := r.o.Store.Txn()
					var got []pathResult
					if batched {
						got = r.together(calls...)
					} else {
						for _, c := range calls {
							got = append(got, r.call(t.Context(), c))
						}
					}
					transactions = r.o.Store.Txn() - before
					for _, g := range got {
						results = append(results, fmt.Sprint(g.id, g.epoch, g.err))
						if g.err != nil {
							refused++
						}
					}
					r.term()
					for _, at := range slices.Concat(r.Attachments.Of(a), r.Attachments.Of(b)) {
						results = append(results, fmt.Sprint(at.Initiator, at.InitiatorID, at.Epoch, at.Gateway, len(at.MovesUnixMs)))
					}
					results = append(results, fmt.Sprint(r.Attachments.Totals()))
				})
				return results, refused, transactions
			}
			want, refused, single := run(false)
			got, _, shared := run(true)
			if (refused == 0) != (limit == "none") {
				t.Errorf("%d calls were refused", refused)
			}
			if shared*10 > single {
				t.Errorf("%d transactions, and %d for separate calls", shared, single)
			}
			if !slices.Equal(got, want) {
				t.Errorf("got\n%q\nwant\n%q", got, want)
			}
		})
	}
}

// randomPathCalls returns the same calls each time. They need several transactions, and repeat hosts within each.
func randomPathCalls(volumes ...layout.VolumeID) (calls []pathCall) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 400 {
		calls = append(calls, pathCall{
			gateway: random.Uint64N(3), volume: volumes[random.IntN(len(volumes))], host: random.IntN(80),
			had: layout.Epoch(random.IntN(3)), seen: layout.Epoch(random.IntN(3)),
		})
	}
	return calls
}

// TestBatchWithFullEtcd: only the calls that need no change succeed, and the others leave nothing behind.
func TestBatchWithFullEtcd(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		a, _ := r.openVolumes()
		owner := r.call(t.Context(), pathCall{gateway: 1, volume: a})
		r.must(owner.err)
		r.must(r.call(t.Context(), pathCall{volume: a}).err) // stores a bound for the early numbers
		r.preload(func() { r.Attachments.numbers.next = r.Attachments.numbers.bound - 3 })
		status, err := r.etcd.Status(t.Context(), r.etcd.Endpoints()[0])
		r.must(err)
		noSpace := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: status.Header.MemberId, Alarm: pb.AlarmType_NOSPACE}
		r.must(errorOf(pb.NewMaintenanceClient(r.etcd.ActiveConnection()).Alarm(t.Context(), noSpace)))

		cases := []struct {
			what     string
			call     pathCall
			succeeds bool
		}{
			{"a number for a new host", pathCall{volume: a, host: 1}, false},
			{"a second number for it", pathCall{volume: a, host: 1}, false},
			{"its first epoch", pathCall{gateway: 1, volume: a, host: 1}, false},
			{"keeping that epoch", pathCall{gateway: 1, volume: a, host: 1, had: 1}, false},
			{"keeping a stored epoch", pathCall{gateway: 1, volume: a, had: owner.epoch}, true},
			{"a move", pathCall{gateway: 2, volume: a}, false},
			{"a number for a known host", pathCall{volume: a}, true},
			{"a number beyond the stored bound", pathCall{volume: a}, false},
		}
		var calls []pathCall
		for _, c := range cases {
			calls = append(calls, c.call)
		}
		for i, got := range r.together(calls...) {
			refused := errors.As(got.err, new(*metastore.RefusedError))
			if cases[i].succeeds && got.err != nil || !cases[i].succeeds && !refused {
				t.Errorf("%s: %v", cases[i].what, got.err)
			}
		}
		attachments, initiators := r.Attachments.Totals()
		if at := r.Attachments.Of(a); attachments != 1 || initiators != 1 || at[0].Gateway != 1 || at[0].Epoch != owner.epoch {
			t.Errorf("%d attachments and %d initiators; the first is %+v", attachments, initiators, at[0])
		}
	})
}

// TestBatchAfterCancel: callers that give up before the turn change nothing, even the one that waits for the turn, and
// another one takes over.
func TestBatchAfterCancel(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		a, _ := r.openVolumes()
		release := r.holdTurn()
		impatient, cancel := context.WithCancel(t.Context())
		var results [3]pathResult
		var wg sync.WaitGroup
		for host, ctx := range []context.Context{impatient, impatient, t.Context()} {
			wg.Go(func() { results[host] = r.call(ctx, pathCall{gateway: 1, volume: a, host: host}) })
			synctest.Wait()
		}
		cancel()
		synctest.Wait()
		release()
		wg.Wait()
		if !errors.Is(results[0].err, context.Canceled) || !errors.Is(results[1].err, context.Canceled) || results[2].err != nil {
			t.Errorf("results: %v", results)
		}
		if n, _ := r.Attachments.Totals(); n != 1 {
			t.Errorf("%d attachments", n)
		}
	})
}
