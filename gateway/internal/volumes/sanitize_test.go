package volumes

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sanitize"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// record is the metaserver's reservation state of a volume. All gateways of a test are notified of its changes.
type record struct {
	mu       sync.Mutex
	store    *fakeStore
	state    *reservation.State
	gateways []*backends
	// conflicts counts the requests that got a reservation conflict.
	conflicts int
}

// gateway adds a gateway and returns its backends. Relative target ports are numbered from 1.
func (r *record) gateway(t *testing.T) *backends {
	t.Helper()
	port := uint16(len(r.gateways) + 1)
	bs := backendsOf(t, r.store, fakeNode{r.store, uint64(port)})
	bs.sanitizer.rate = 1 << 40
	bs.sanitizer.every = 10 * time.Millisecond
	bs.sanitizer.change = r.change
	bs.sanitizer.port = func() uint16 { return port }
	t.Cleanup(bs.sanitizer.stop)
	r.gateways = append(r.gateways, bs)
	return bs
}

func newRecord() *record { return &record{store: newFakeStore(), state: &reservation.State{}} }

func (r *record) change(
	ctx context.Context, id layout.VolumeID, q *reservation.Request,
) (reservation.Status, *backend.Reservations, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if ctx.Err() != nil {
		return 0, nil, ctx.Err()
	}
	res := r.state.Apply(q)
	r.state = res.State
	if res.Status == reservation.Conflict {
		r.conflicts++
	}
	r.store.mu.Lock()
	if res.Narrowed {
		r.store.access++
	}
	access := r.store.access
	r.store.mu.Unlock()
	for _, bs := range r.gateways {
		bs.sanitizer.apply(id, r.state)
	}
	return res.Status, &backend.Reservations{Access: uint64(access), State: r.state}, nil
}

// loses makes a gateway lose the first successful response to action a. It calls meanwhile, and then responds as a metaserver does
// to the retry: GOOD, with the current state.
func (r *record) loses(bs *backends, a reservation.Action, meanwhile func()) {
	var lost atomic.Bool
	bs.sanitizer.change = func(ctx context.Context, id layout.VolumeID, q *reservation.Request) (reservation.Status, *backend.Reservations, error) {
		st, now, err := r.change(ctx, id, q)
		if q.Action != a || err != nil || st != reservation.Good || lost.Swap(true) {
			return st, now, err
		}
		meanwhile()
		r.mu.Lock()
		defer r.mu.Unlock()
		r.store.mu.Lock()
		defer r.store.mu.Unlock()
		return st, &backend.Reservations{Access: uint64(r.store.access), State: r.state}, nil
	}
}

func (r *record) sanitize() *reservation.Sanitize {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state.Sanitize
}

// written returns the number of bytes written, and the epoch of each write in order.
func (f *fakeStore) written() (bytes uint64, epochs []layout.Epoch) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, r := range f.requests {
		if r.Op == chunkwire.Write {
			bytes += uint64(r.Length)
			epochs = append(epochs, r.Fence.Epoch)
		}
	}
	return bytes, epochs
}

// writtenBy returns how many bytes an initiator has written.
func (f *fakeStore) writtenBy(initiator string) (bytes uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, r := range f.requests {
		if r.Op == chunkwire.Write && r.Initiator == f.hosts[initiator].id {
			bytes += uint64(r.Length)
		}
	}
	return bytes
}

// hold makes the store hold the requests for which keep returns true. Passing one to Start resumes it. A nil keep holds none.
func (f *fakeStore) hold(keep func(*chunkclient.Call) bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.keep = keep
}

// begin starts an overwrite of size bytes.
func begin(t *testing.T, m *volumeBackend, passes int, size int64) <-chan error {
	t.Helper()
	done, err := m.Sanitize(t.Context(), sanitizeNexus, sanitize.Order{Passes: passes, Block: make([]byte, 512), Exit: true}, size)
	must(t, err)
	return done
}

var sanitizeNexus = reservation.Nexus{Initiator: "iqn.a", Port: 1}

// awaitDone waits for the successful end of a SANITIZE or a fence.
func awaitDone[T any](t *testing.T, done <-chan T) {
	t.Helper()
	select {
	case result := <-done:
		if err, failed := any(result).(error); failed {
			t.Fatal(err)
		}
	case <-time.After(10 * time.Second):
		t.Fatal("does not end")
	}
}

// soon waits for a condition.
var soon = testenv.Poll{Limit: 30 * time.Second, Every: time.Millisecond}.Eventually

// TestSanitizeGoesOverAllOfIt: an overwrite writes each byte once per pass. An erase unmaps all whole blocks and writes the partial
// block at the end. All backends of the volume see the state, also on other gateways.
func TestSanitizeGoesOverAllOfIt(t *testing.T) {
	r := newRecord()
	bs, elsewhere := r.gateway(t), r.gateway(t)
	bs.sanitizer.every = 0 // each piece is recorded
	m := bs.open(testVolume, "iqn.a")
	other := elsewhere.open(testVolume, "iqn.b")
	const size = 1<<20 - 512
	awaitDone(t, begin(t, m, 3, size))
	if bytes, _ := r.store.written(); bytes != 3*size || r.sanitize() != nil {
		t.Fatalf("%d bytes, %+v", bytes, r.sanitize())
	}
	soon(t, "the other gateway does not see the end", func() bool { return other.Sanitizing().State == sanitize.Idle })
	bs.sanitizer.wg.Wait()
	if r.conflicts > 0 {
		t.Errorf("%d requests of it were refused", r.conflicts)
	}
	r.store.requests = nil
	done, err := other.Sanitize(t.Context(), sanitizeNexus, sanitize.Order{}, size)
	must(t, err)
	awaitDone(t, done)
	if q := r.store.requests; len(q) != 2 || q[0].Op != chunkwire.Discard || q[0].Length != 1<<20-4096 ||
		q[1].Op != chunkwire.Write || q[1].Length != 3584 {
		t.Fatalf("%+v", q)
	}
}

// TestSanitizeOutlivesItsSession: a SANITIZE continues after its session has ended, and a second one is rejected meanwhile.
func TestSanitizeOutlivesItsSession(t *testing.T) {
	r := newRecord()
	bs, elsewhere := r.gateway(t), r.gateway(t)
	bs.sanitizer.rate = 1 // stalls after the first piece
	m := bs.open(testVolume, "iqn.a")
	other := elsewhere.open(testVolume, "iqn.b")
	begin(t, m, 2, 1<<20)
	bs.Release(m)
	soon(t, "the other gateway does not see how far it is", func() bool { return other.Sanitizing().Progress > 0 })
	if s := other.Sanitizing(); s.State != sanitize.Running || s.Progress != 32768 {
		t.Fatalf("%+v", s)
	}
	if _, err := other.Sanitize(t.Context(), sanitizeNexus, sanitize.Order{}, 1<<20); !errors.Is(err, backend.ErrSanitizing) {
		t.Fatal(err)
	}
	if err := other.ExitSanitize(t.Context(), sanitizeNexus); !errors.Is(err, backend.ErrSanitizing) { // applies only to a failed SANITIZE
		t.Fatal(err)
	}
	bs.sanitizer.stop()
	if r.sanitize() == nil || other.Sanitizing().State != sanitize.Running {
		t.Fatal("a gateway that stops ends it")
	}
	if _, err := m.Sanitize(t.Context(), sanitizeNexus, sanitize.Order{}, 1<<20); err == nil {
		t.Fatal("a stopped gateway begins one")
	}
}

// takes makes a gateway try to claim the SANITIZE of testVolume until it holds the claim with that number, or the SANITIZE has
// ended.
func (r *record) takes(t *testing.T, bs *backends, claim uint64) {
	t.Helper()
	soon(t, "it is not taken over", func() bool {
		bs.sanitizer.claim(t.Context(), bs.sanitizer.of(testVolume))
		z := r.sanitize()
		return z == nil || z.Claim == claim && z.Port == bs.sanitizer.port()
	})
}

// TestSanitizeOfALostAnswer: a gateway learns only from a retry that its request succeeded. If another gateway holds the claim by
// then, the first leaves the work to it.
func TestSanitizeOfALostAnswer(t *testing.T) {
	const passes, size = 3, 1 << 20
	setup := func(t *testing.T) (r *record, one, two *backends) {
		t.Helper()
		r = newRecord()
		one, two = r.gateway(t), r.gateway(t)
		two.sanitizer.after = 0
		return r, one, two
	}
	t.Run("begin, the other one is at it", func(t *testing.T) {
		r, one, two := setup(t)
		two.sanitizer.rate = 1
		r.loses(one, reservation.SanitizeBegin, func() { r.takes(t, two, 2) })
		done := begin(t, one.open(testVolume, "iqn.a"), passes, size)
		one.sanitizer.wg.Wait() // this gateway runs no worker
		select {
		case <-done:
			t.Error("the end is told while it runs")
		default:
		}
		if z := r.sanitize(); z == nil || z.Claim != 2 || z.Port != 2 {
			t.Errorf("%+v", z)
		}
	})
	t.Run("begin, all has ended", func(t *testing.T) {
		r, one, two := setup(t)
		r.loses(one, reservation.SanitizeBegin, func() {
			r.takes(t, two, 2)
			soon(t, "it does not end", func() bool { return r.sanitize() == nil })
		})
		awaitDone(t, begin(t, one.open(testVolume, "iqn.a"), passes, size))
		one.sanitizer.wg.Wait()
		if bytes, _ := r.store.written(); bytes != passes*size {
			t.Errorf("%d bytes", bytes)
		}
	})
	t.Run("report", func(t *testing.T) {
		r, one, two := setup(t)
		one.sanitizer.every = 0
		goOn := delayed(two)
		r.loses(one, reservation.SanitizeReport, func() { r.takes(t, two, 2) })
		done := begin(t, one.open(testVolume, "iqn.a"), passes, size)
		one.sanitizer.wg.Wait()
		if bytes, _ := r.store.written(); bytes != size {
			t.Errorf("%d bytes before the other one has begun", bytes)
		}
		goOn()
		awaitDone(t, done)
	})
	t.Run("claim", func(t *testing.T) {
		r, one, two := setup(t)
		three := r.gateway(t)
		one.sanitizer.rate = 1
		three.sanitizer.rate = 1
		three.sanitizer.after = 0
		begin(t, one.open(testVolume, "iqn.a"), passes, size)
		one.sanitizer.stop()
		r.loses(two, reservation.SanitizeClaim, func() { r.takes(t, three, 3) })
		two.sanitizer.claim(t.Context(), two.sanitizer.of(testVolume))
		two.sanitizer.wg.Wait()
		if z := r.sanitize(); z == nil || z.Claim != 3 || z.Port != 3 {
			t.Errorf("%+v", z)
		}
	})
}

// delayed blocks a gateway from opening the volume for a SANITIZE until goOn is called, so no copyset learns its epoch before that.
func delayed(bs *backends) (goOn func()) {
	open := bs.sanitizer.open
	gate := make(chan struct{})
	bs.sanitizer.open = func(id layout.VolumeID, access layout.AccessGeneration) *volume.Handle {
		<-gate
		return open(id, access)
	}
	return func() { close(gate) }
}

// TestSanitizeIsTakenOver: if the claim is not renewed, another gateway resumes from the recorded progress.
func TestSanitizeIsTakenOver(t *testing.T) {
	r := newRecord()
	one, two := r.gateway(t), r.gateway(t)
	const passes, size = 5, 1 << 20
	one.sanitizer.rate = 1
	done := begin(t, one.open(testVolume, "iqn.a"), passes, size)
	soon(t, "the first pass is not recorded", func() bool { return r.sanitize().Done == size })
	two.sanitizer.claim(t.Context(), two.sanitizer.of(testVolume))
	if r.sanitize().Claim != 1 {
		t.Fatal("a claim that is renewed was taken")
	}
	two.sanitizer.after = 0
	r.takes(t, two, 2)
	awaitDone(t, done)
	one.sanitizer.wg.Wait() // it has learned that it lost the claim
	two.sanitizer.wg.Wait()
	bytes, epochs := r.store.written()
	if r.sanitize() != nil || bytes != passes*size || epochs[0] != 1 || epochs[1] != 2 || epochs[passes-1] != 2 {
		t.Errorf("%+v, %d bytes under %v", r.sanitize(), bytes, epochs)
	}
}

// TestSanitizeOfOneThatHung: the store rejects a write that was in flight when its gateway lost the claim. That holds before the new
// holder's first write, by the access generation alone, and after the SANITIZE has ended.
func TestSanitizeOfOneThatHung(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, ended := range []bool{false, true} {
			r := newRecord()
			one, two := r.gateway(t), r.gateway(t)
			two.sanitizer.after = 0
			goOn := delayed(two)
			stuck := make(chan *chunkclient.Call, 1)
			r.store.hold(func(c *chunkclient.Call) bool {
				select {
				case stuck <- c:
					return true
				default:
					return false // a request of the second gateway
				}
			})
			const size = 1 << 20
			done := begin(t, one.open(testVolume, "iqn.a"), 1, size)
			soon(t, "nothing is on its way", func() bool { return len(stuck) == 1 })
			r.takes(t, two, 2)
			if ended {
				goOn()
				awaitDone(t, done)
				two.sanitizer.wg.Wait()
			}
			before, _ := r.store.written()
			r.store.hold(nil)
			r.store.Start(<-stuck)
			one.sanitizer.wg.Wait()
			if after, _ := r.store.written(); after != before {
				t.Errorf("ended %v: %d bytes were written by the one that had hung", ended, after-before)
			}
			if !ended {
				goOn()
				awaitDone(t, done)
			}
		}
	})
}

// TestSanitizeGoesOnAfterARestart: a restarted gateway retakes its own claim, and repeats the work that was not recorded.
func TestSanitizeGoesOnAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecord()
		one := r.gateway(t)
		one.sanitizer.rate = 1
		one.sanitizer.every = time.Hour
		begin(t, one.open(testVolume, "iqn.a"), 2, 1<<20)
		soon(t, "nothing is written", func() bool { bytes, _ := r.store.written(); return bytes > 0 })
		one.sanitizer.stop()
		r.gateways = nil
		again := r.gateway(t)
		again.sanitizer.apply(testVolume, r.state)
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		wg.Go(func() { _ = again.sanitizer.run(ctx) })
		soon(t, "it does not go on", func() bool { return r.sanitize() == nil })
		if bytes, _ := r.store.written(); bytes != 3<<20 {
			t.Errorf("%d bytes", bytes)
		}
	})
}

// TestSanitizeUnderReservations: a SANITIZE continues when the access generation increases for another reason.
func TestSanitizeUnderReservations(t *testing.T) {
	r := newRecord()
	bs := r.gateway(t)
	bs.sanitizer.rate = 8 << 20
	done := begin(t, bs.open(testVolume, "iqn.a"), 4, 1<<20)
	soon(t, "nothing is written", func() bool { bytes, _ := r.store.written(); return bytes > 0 })
	if _, _, err := r.change(t.Context(), testVolume, &reservation.Request{Action: reservation.UnitReset}); err != nil {
		t.Fatal(err)
	}
	awaitDone(t, done)
	if bytes, _ := r.store.written(); bytes != 4<<20 || r.sanitize() != nil {
		t.Errorf("%d bytes, %+v", bytes, r.sanitize())
	}
}

// TestSanitizeFails: a lack of space leaves the volume in the failed state on all gateways, until an initiator exits the failure
// mode.
func TestSanitizeFails(t *testing.T) {
	r := newRecord()
	bs, elsewhere := r.gateway(t), r.gateway(t)
	m := bs.open(testVolume, "iqn.a")
	other := elsewhere.open(testVolume, "iqn.b")
	r.store.answer = chunkwire.NoSpace
	awaitDone(t, begin(t, m, 1, 1<<20))
	r.sanitize() // waits until the other gateway has been notified too
	for _, m := range []*volumeBackend{m, other} {
		if s := m.Sanitizing(); s.State != sanitize.Failed || !s.Exit {
			t.Fatalf("%+v", s)
		}
	}
	bs.sanitizer.wg.Wait()
	bs.sanitizer.after = 0
	bs.sanitizer.claim(t.Context(), bs.sanitizer.of(testVolume))
	if r.sanitize().Claim != 1 {
		t.Fatal("one that has failed was taken over")
	}
	must(t, other.ExitSanitize(t.Context(), sanitizeNexus))
	for _, m := range []*volumeBackend{m, other} {
		if s := m.Sanitizing(); s.State != sanitize.Idle {
			t.Fatalf("%+v", s)
		}
	}
}
