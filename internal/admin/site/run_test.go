package site_test

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/site"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// twoGroups returns a site with the groups a and b, which have n LUNs each.
func twoGroups(n int) string {
	volumes, groups := "volumes:\n", "host-groups:\n"
	for _, group := range []string{"a", "b"} {
		groups += fmt.Sprintf("  %s:\n    luns:\n", group)
		for lun := range n {
			volumes += fmt.Sprintf("  %s%d: {size: 1MiB}\n", group, lun)
			groups += fmt.Sprintf("      %d: %s%[1]d\n", lun, group)
		}
	}
	return volumes + groups
}

// TestRunMapsLUNsTogether runs in virtual time. The gateways get at most 20 sets of exports a second.
func TestRunMapsLUNsTogether(t *testing.T) {
	testcluster.Test(t, testcluster.Small(), func(t *testing.T, c *testcluster.Cluster) {
		r := &rig{t: t, Cluster: c}
		text := twoGroups(30)
		changes := r.plan(text)
		var made []*site.Change
		began := time.Now()
		_, err := site.Run(changes, r.make, func(c *site.Change) { made = append(made, c) })
		r.must(err)
		if took := time.Since(began); took > time.Second {
			t.Errorf("60 LUNs took %v", took)
		}
		if left := r.plan(text); len(left) > 0 || !slices.Equal(made, changes) {
			t.Errorf("the run reported %v, and left %v", made, left)
		}
	})
}

// TestRunReservesVolumesTogether runs in virtual time. A disk confirms reservations with its heartbeat, once a second.
func TestRunReservesVolumesTogether(t *testing.T) {
	testcluster.Test(t, testcluster.Small(), func(t *testing.T, c *testcluster.Cluster) {
		r := &rig{t: t, Cluster: c}
		for _, keys := range []string{"reserve: true", "reserve: false", "reserve: true, iops: 500"} {
			text := "volumes:\n"
			for i := range 20 {
				text += fmt.Sprintf("  v%d: {size: 1MiB, %s}\n", i, keys)
			}
			changes := r.plan(text)
			began := time.Now()
			_, err := site.Run(changes, r.make, func(*site.Change) {})
			r.must(err)
			if took := time.Since(began); took > 3*time.Second {
				t.Errorf("20 volumes with %q took %v", keys, took)
			}
			if left := r.plan(text); len(changes) != 20 || len(left) > 0 {
				t.Errorf("%q: of %d changes, these are left: %v", keys, len(changes), left)
			}
		}
	})
}

// TestRunReservesSnapshottedVolumesInTurn: a disk may answer only when it has counted the blocks of all such volumes, so
// together they could exceed the time limit that each one meets. Ending their reservations needs no count.
func TestRunReservesSnapshottedVolumesInTurn(t *testing.T) {
	testcluster.Test(t, testcluster.Small(), func(t *testing.T, c *testcluster.Cluster) {
		r := &rig{t: t, Cluster: c}
		overlap := func(reserve bool) bool {
			var running atomic.Int32
			var overlapped atomic.Bool
			do := func(c *site.Change) error {
				defer running.Add(-1)
				if running.Add(1) > 1 {
					overlapped.Store(true)
				}
				time.Sleep(time.Millisecond) // virtual time passes only when the whole batch has begun
				return r.make(c)
			}
			text := fmt.Sprintf("volumes: {a: {size: 1MiB, reserve: %v}, b: {size: 1MiB, reserve: %[1]v}}", reserve)
			_, err := site.Run(r.plan(text), do, func(*site.Change) {})
			r.must(err)
			return overlapped.Load()
		}
		overlap(false)
		_, err := c.Admin.CreateSnapshot(t.Context(), &metav1.CreateSnapshotRequest{Volumes: []string{"a", "b"}, Name: "s"})
		r.must(err)
		if overlap(true) {
			t.Error("the volumes were reserved together")
		}
		if !overlap(false) {
			t.Error("the reservations were ended in turn")
		}
	})
}

func TestRunStopsAfterFailedLUN(t *testing.T) {
	testcluster.Test(t, testcluster.Small(), func(t *testing.T, c *testcluster.Cluster) {
		r := &rig{t: t, Cluster: c}
		text := twoGroups(3)
		changes := r.plan(text)
		refused := errors.New("refused")
		refuseOne := func(c *site.Change) error {
			if c.Group == "a" && c.Name == "1" {
				return refused
			}
			return r.make(c)
		}
		made := 0
		failed, err := site.Run(changes, refuseOne, func(*site.Change) { made++ })
		if !errors.Is(err, refused) || failed.Name != "1" {
			t.Fatalf("%v failed with %v", failed, err)
		}
		if left := r.plan(text); len(left) != 5 || made != len(changes)-5 {
			t.Errorf("%d of %d changes were reported, and these are left instead of one LUN and group b: %v", made, len(changes), left)
		}
	})
}
