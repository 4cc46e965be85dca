package volume_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

const (
	idBeforeRestore, idAfterRestore = layout.InitiatorID(7), layout.InitiatorID(8)
	accessAfterRestore              = layout.AccessGeneration(5 << layout.EraShift)
)

// restorable is an Attacher whose initiator has a new id once restored is set.
type restorable struct {
	volume.Attacher
	restored, refusesNumbers atomic.Bool
	// beforeNumber, if not nil, is called before the response of Number arrives.
	beforeNumber func()
}

func (r *restorable) id() layout.InitiatorID {
	if r.restored.Load() {
		return idAfterRestore
	}
	return idBeforeRestore
}

func (r *restorable) Attach(ctx context.Context, v layout.VolumeID, name string, had, seen layout.Epoch) (volume.Attachment, error) {
	a, err := r.Attacher.Attach(ctx, v, name, had, seen)
	a.Initiator = r.id()
	return a, err
}

func (r *restorable) Number(ctx context.Context, v layout.VolumeID, name string) (volume.Attachment, error) {
	if r.refusesNumbers.Load() {
		return volume.Attachment{}, errors.New("refused")
	}
	a, err := r.Attacher.Number(ctx, v, name)
	a.Initiator = r.id()
	if r.beforeNumber != nil {
		r.beforeNumber()
	}
	return a, err
}

// restoreRig is a handle whose copysets accept everything.
type restoreRig struct {
	t        *testing.T
	copysets *script
	records  *restorable
	meta     *absent
	client   *volume.Client
	handle   *volume.Handle
}

func newRestoreRig(t *testing.T) *restoreRig {
	r := &restoreRig{t: t, copysets: &script{}, records: &restorable{Attacher: newFakeCluster(1, 3, 1)}}
	r.meta = &absent{Attacher: r.records}
	r.copysets.play = func(int, *chunkwire.Request) *chunkwire.Result { return &chunkwire.Result{Status: chunkwire.OK} }
	router := chunkclient.NewRouter(chunkclient.Options{Dial: func(string) (chunkclient.Link, error) { return r.copysets, nil }})
	router.SetDirectory(chunkclient.Directory{
		Members:   map[layout.CopysetID][]layout.ChunkserverID{1: {1}, 2: {1}, 3: {1}},
		Addresses: map[layout.ChunkserverID]string{1: "x"},
	})
	r.client = volume.New(router, r.meta, 1<<20, nil)
	r.handle = r.client.Open(placement(false), "iqn.a", 1, alwaysWanted)
	t.Cleanup(func() {
		router.Close()
		r.client.Wait()
	})
	return r
}

func (r *restoreRig) write() error {
	return r.handle.WriteAt(within(r.t, time.Minute), make([]byte, 512), 0)
}

func (r *restoreRig) restore() {
	r.records.restored.Store(true)
	r.handle.SetAccess(accessAfterRestore)
}

func (r *restoreRig) handOver() {
	state := r.handle.Freeze()
	r.handle.Thaw()
	r.handle.Revoke(volume.ErrAccessRevoked)
	r.handle = r.client.Restore(placement(false), "iqn.a", &state, alwaysWanted)
	r.handle.Resume()
}

// writesWithNewID checks that a write succeeds, and that the old id was never used in the new era.
func (r *restoreRig) writesWithNewID() {
	r.t.Helper()
	must(r.t, r.write())
	for _, q := range r.copysets.seen {
		if (q.AccessGeneration >= accessAfterRestore) != (q.Initiator == idAfterRestore) {
			r.t.Errorf("a write has the initiator id %d and the access generation %#x", q.Initiator, q.AccessGeneration)
		}
	}
}

// TestForgottenID: after a metadata restore, a handle never continues under its old initiator id, which other gateways would
// not fence. It needs one response, and gets that in the background.
func TestForgottenID(t *testing.T) {
	before := map[string]func(*restoreRig){
		"epoch":  func(r *restoreRig) { must(r.t, r.write()) },
		"number": func(r *restoreRig) { r.handle.Prepare() },
	}
	after := map[string]func(*restoreRig){"same process": func(*restoreRig) {}, "handover": (*restoreRig).handOver}
	for has, begin := range before {
		for process, proceed := range after {
			t.Run(has+"/"+process+"/no response", func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := newRestoreRig(t)
					begin(r)
					synctest.Wait()
					r.meta.away.Store(true)
					r.restore()
					proceed(r)
					if r.write() == nil {
						t.Error("a write has succeeded without a new id")
					}
					r.meta.away.Store(false)
					time.Sleep(2 * patience)
					r.writesWithNewID()
				})
			})
			t.Run(has+"/"+process+"/later outage", func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := newRestoreRig(t)
					begin(r)
					synctest.Wait()
					r.restore()
					synctest.Wait()
					r.meta.away.Store(true)
					proceed(r)
					r.writesWithNewID()
				})
			})
		}
	}
}

// TestNumberAfterRestoreIsRequestedAgain: an idle path gets its number although the first request was refused, or left to an
// operation that was then canceled.
func TestNumberAfterRestoreIsRequestedAgain(t *testing.T) {
	for name, restore := range map[string]func(*restoreRig){
		"refused": func(r *restoreRig) {
			r.records.refusesNumbers.Store(true)
			r.restore()
			synctest.Wait()
			r.records.refusesNumbers.Store(false)
			r.handle.SetAccess(accessAfterRestore + 1)
		},
		"canceled": func(r *restoreRig) {
			r.meta.away.Store(true)
			r.handle.Doubt()
			go func() { _ = r.handle.WriteAt(within(r.t, patience/2), make([]byte, 512), 0) }()
			synctest.Wait()
			r.restore()
			time.Sleep(patience)
			r.meta.away.Store(false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRestoreRig(t)
				must(t, r.write())
				restore(r)
				time.Sleep(time.Minute)
				r.meta.away.Store(true)
				r.writesWithNewID()
			})
		})
	}
}

// TestHandoverFencesUnderSpareNumber: the successor fences a canceled write under the number from after the restore, and then
// derives an epoch from that number.
func TestHandoverFencesUnderSpareNumber(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(1, 3, 1)
		meta := &absent{Attacher: f}
		router := f.router()
		c := volume.New(router, meta, 1<<20, nil)
		defer f.end(router, c)
		h := c.Open(placement(false), "iqn.a", 1, alwaysWanted)
		block := make([]byte, 512)
		must(t, h.WriteAt(t.Context(), block, 0))
		hold := make(chan struct{})
		setHold := func(hold chan struct{}) {
			f.Lock()
			defer f.Unlock()
			f.hold = hold
		}
		setHold(hold)
		if h.WriteAt(within(t, 5*time.Millisecond), block, 0) == nil {
			t.Fatal("the write was not held")
		}
		setHold(nil)
		h.SetAccess(accessAfterRestore)
		synctest.Wait()

		meta.away.Store(true)
		state := h.Freeze()
		h.Thaw()
		h.Revoke(volume.ErrAccessRevoked)
		h = c.Restore(placement(false), "iqn.a", &state, alwaysWanted)
		h.Resume()
		synctest.Wait()
		close(hold)
		must(t, h.WriteAt(within(t, time.Minute), block, 0))
	})
}

// TestNumberFromBeforeRestore: a number that arrives after the new era is requested again.
func TestNumberFromBeforeRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRestoreRig(t)
		r.records.beforeNumber = r.restore
		r.handle.Prepare()
		synctest.Wait()
		r.meta.away.Store(true)
		r.writesWithNewID()
	})
}
