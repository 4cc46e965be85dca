package catalog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// copysets answer at once, except for the silent ones.
type copysets struct {
	mu     sync.Mutex
	silent map[layout.CopysetID]bool
	has    map[layout.CopysetID]layout.AccessGeneration
}

func (c *copysets) RaiseAccess(
	ctx context.Context, id layout.CopysetID, _ layout.VolumeID, gen layout.AccessGeneration,
) (layout.AccessGeneration, error) {
	c.mu.Lock()
	silent := c.silent[id]
	if !silent {
		c.has[id] = gen
	}
	c.mu.Unlock()
	if silent {
		<-ctx.Done()
		return 0, errors.New("no quorum")
	}
	return gen, nil
}

func (c *copysets) DeleteVolume(ctx context.Context, id layout.CopysetID, v layout.VolumeID) error {
	_, err := c.RaiseAccess(ctx, id, v, layout.DeletedAccess)
	return err
}

func (c *copysets) answers(id layout.CopysetID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.silent[id] = false
}

func (c *copysets) state() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return fmt.Sprint(c.has)
}

// runRevoker runs a revoker until the test ends. Its gateways take the given time to confirm exports.
func runRevoker(t *testing.T, c *copysets, confirm time.Duration) *revoker {
	var r *revoker
	r = newRevoker(revokerOptions{
		Log: zap.NewNop(), Raiser: c, Retry: time.Second, Now: time.Now, Next: func(context.Context) error { return nil },
		Unreported: func() map[layout.CopysetID]bool { return nil },
		Publish: func(context.Context) error {
			time.Sleep(confirm)
			return nil
		},
		Acked: func(_ context.Context, v Revocation, told map[layout.CopysetID]bool) (bool, error) {
			v.Copysets = slices.DeleteFunc(slices.Clone(v.Copysets), func(id layout.CopysetID) bool { return told[id] })
			r.set(v)
			return false, nil
		},
	})
	var wg sync.WaitGroup
	wg.Go(func() { _ = r.run(t.Context()) })
	t.Cleanup(wg.Wait)
	return r
}

// TestRevokerPublishesFirst: no copyset gets a generation before the gateways, also if it replaces one that is being
// published. Many volumes wait for the gateways together.
func TestRevokerPublishesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const confirm, volumes = 400 * time.Millisecond, 10 * revokeVolumesMax
		c := &copysets{has: map[layout.CopysetID]layout.AccessGeneration{}}
		r := runRevoker(t, c, confirm)
		revoke := func(id layout.VolumeID, generation layout.AccessGeneration) {
			r.set(Revocation{ID: id, Access: generation, Copysets: []layout.CopysetID{layout.CopysetID(id)}})
			r.wake()
		}
		for id := range layout.VolumeID(volumes) {
			revoke(id, 2)
		}
		time.Sleep(confirm / 2)
		if c.state() != "map[]" {
			t.Fatalf("before the gateways, the copysets have %s", c.state())
		}
		revoke(7, 3)
		time.Sleep(confirm/2 + time.Millisecond)
		if p := r.pending(); len(p) != 1 || p[0].ID != 7 {
			t.Fatalf("pending after the first generation was published: %+v", p)
		}
		time.Sleep(confirm / 2)
		if p := r.pending(); len(p) != 0 {
			t.Errorf("pending after the second: %+v", p)
		}
	})
}

// TestRevoker: a copyset without a quorum keeps no later generation from the others, is asked again until it answers, and is named
// with the reason when that takes long. Who waits for reservations waits for it.
func TestRevoker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &copysets{silent: map[layout.CopysetID]bool{2: true}, has: map[layout.CopysetID]layout.AccessGeneration{}}
		r := runRevoker(t, c, 0)
		ctx := t.Context()
		volume := Revocation{ID: 7, Name: "v", Access: 2, Copysets: []layout.CopysetID{1, 2, 3}}
		r.set(volume)
		r.reserve(7)
		r.wake()
		time.Sleep(time.Millisecond)
		if got := r.pendingCopysets(7); !slices.Equal(got, []layout.CopysetID{2}) || c.state() != "map[1:2 3:2]" {
			t.Errorf("still to be told: %v; the copysets have %s", got, c.state())
		}
		volume.Access = 3
		r.set(volume)
		r.wake()
		time.Sleep(time.Millisecond) // less than the attempt that hangs
		if c.state() != "map[1:3 3:3]" {
			t.Errorf("after the next generation the copysets have %s", c.state())
		}
		bounded, end := context.WithTimeout(ctx, revokeLateAfter+revokeTimeout)
		defer end()
		if err := r.awaitReserved(bounded, 7); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the reservations are in force: %v", err)
		}
		if p := r.pending(); len(p) != 1 || p[0].Late != "copyset 2: no quorum" {
			t.Errorf("pending: %+v", p)
		}
		c.answers(2)
		if err := r.awaitReserved(ctx, 7); err != nil || c.state() != "map[1:3 2:3 3:3]" || len(r.pending()) != 0 {
			t.Errorf("at the end: %v, %s, %+v", err, c.state(), r.pending())
		}
	})
}
