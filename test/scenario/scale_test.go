package scenario

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// allocations returns the fewest allocations of the whole process in several runs of f. That leaves out periodic work.
func allocations(f func()) uint64 {
	least := uint64(math.MaxUint64)
	for range 10 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		f()
		runtime.ReadMemStats(&after)
		least = min(least, after.Mallocs-before.Mallocs)
	}
	return least
}

// TestCostOfManyBindings: other bindings add less than one allocation each to a bind and unbind, in the metaserver and the
// gateway together, and to the lists of a limited user. It must not run in parallel with other tests.
func TestCostOfManyBindings(t *testing.T) {
	testenv.Slow(t)
	few := 300
	many := 3000
	if testing.Short() {
		few = 10
		many = 1010 // well above the noise of about 150 allocations
	}
	simnet.Test(t, func(t *testing.T) {
		r := newRack(t, closed)
		ctx := t.Context()
		r.script.Must("wait ashlar volume create t-own --size 1MiB")
		tenant := asUser(t, r.Cluster, &metav1.CreateUserRequest{Name: "tenant", Role: "operator", Prefix: "t-", Existing: true})
		bindOthers := func(from, to int) {
			var g errgroup.Group
			g.SetLimit(50)
			for i := from; i < to; i++ {
				g.Go(func() error {
					v, err := r.Admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: fmt.Sprint("v", i), Size: mib})
					if err == nil {
						_, err = r.Admin.BindVolume(ctx, &metav1.BindVolumeRequest{Volume: v.GetName(), Host: "h"})
					}
					return err
				})
			}
			must(t, g.Wait())
		}
		measure := func() map[string]uint64 {
			return map[string]uint64{
				"bind and unbind": allocations(func() {
					_, err := tenant.BindVolume(ctx, &metav1.BindVolumeRequest{Volume: "t-own", Host: "h"})
					must(t, err)
					_, err = tenant.UnbindVolume(ctx, &metav1.UnbindVolumeRequest{Volume: "t-own"})
					must(t, err)
				}),
				"lists": allocations(func() {
					_, err := tenant.ListVolumes(ctx, &metav1.ListVolumesRequest{})
					must(t, err)
					_, err = tenant.ListTargets(ctx, &metav1.ListTargetsRequest{})
					must(t, err)
				}),
			}
		}
		bindOthers(0, few)
		small := measure()
		bindOthers(few, many)
		for work, large := range measure() {
			t.Logf("%s: %d allocations with %d bindings, %d with %d", work, small[work], few, large, many)
			if large >= small[work]+uint64(many-few) {
				t.Errorf("the cost of %s grows with the number of bindings", work)
			}
		}
	})
}

// idleCost is what an idle cluster costs for each disk.
type idleCost struct{ sockets, heapKiB int }

// collectGarbage also empties the pools, which takes two collections, and frees what has waited for a finalizer.
func collectGarbage() {
	for range 3 {
		runtime.GC()
	}
}

// measureIdleCluster starts a cluster in which each disk has 3 copysets, and so at most 6 partners.
func measureIdleCluster(t *testing.T, disks int) idleCost {
	collectGarbage() // a reused object could keep the previous cluster in memory
	r := newRack(t, fmt.Sprintf("small open workers=0 gateways=1 chunkservers=%d metaserver.copysets-per-chunkserver=3", disks))
	r.run("volume create v --size %dMiB --chunk-size 1MiB", 2*disks)
	for i := range 2 * disks {
		r.script.Must("write v one %dMiB 4KiB", i)
	}
	time.Sleep(5 * time.Second)
	collectGarbage()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	files, err := os.ReadDir("/proc/self/fd")
	must(t, err)
	t.Logf("%d disks: %d sockets, %d MiB of heap", disks, len(files), m.HeapAlloc>>20)
	return idleCost{sockets: len(files) / disks, heapKiB: int(m.HeapAlloc>>10) / disks}
}

// TestCostOfManyDisks: the sockets and the memory of a disk do not grow with the cluster. It must not run in parallel with
// other tests.
func TestCostOfManyDisks(t *testing.T) {
	testenv.Slow(t)
	var small idleCost
	for _, disks := range []int{12, 24, 48} {
		simnet.Test(t, func(t *testing.T) {
			cost := measureIdleCluster(t, disks)
			small = cmp.Or(small, cost)
			if cost.sockets > small.sockets*5/4 || cost.heapKiB > small.heapKiB*5/4 {
				t.Errorf("each of %d disks costs %+v, and each of 12 costs %+v", disks, cost, small)
			}
		})
	}
}

// TestPagesOfCommands: the command that a list prints for its next page works, and keeps the other flags.
func TestPagesOfCommands(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks)
		for _, name := range []string{"a", "b", "c"} {
			session(t, r.volume(name, "1MiB --label team=web"))
			r.run("volume snapshot create %s@s", name)
		}
		r.run("volume create aa --size 1MiB")
		r.await("the sessions are reported", func() bool { return strings.Count(r.run("session list"), hostName) == 3 })
		for _, list := range []string{"volume list -l team=web", "volume snapshot list", "target list", "session list"} {
			first := r.try(list + " --limit 2")
			_, next, found := strings.Cut(strings.TrimSpace(first.Stderr), "Next page: ")
			if !found || strings.Count(first.Stdout, "\n") != 3 {
				t.Fatalf("%s:\n%s", list, first.Output)
			}
			if last := r.script.Do(next); last.Err != nil || last.Stderr != "" || strings.Count(last.Stdout, "\n") != 2 {
				t.Errorf("%s:\n%s", next, last.Output)
			}
		}
	})
}
