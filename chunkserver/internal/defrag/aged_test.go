package defrag

import (
	"flag"
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/throttle"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

var (
	agedMiB  = flag.Int64("aged-mib", 512, "size of the disks of the TestAged tests, in MiB")
	agedDays = flag.Int64("aged-days", 60, "days for which they age; 333 overwrite the data ten times")
)

var mixed = []int64{4, 8, 16, 32, 64}

func (c costs) amplification() float64 { return float64(c.moved) / float64(c.written) }

func (c costs) String() string {
	return fmt.Sprintf("I/Os for 1 MiB: write %.1f, read %.1f, scrub %.1f, send %.1f, receive %.1f; for a small write %.2f; "+
		"in the background %.2f I/Os for each write, and %.2f bytes for each byte",
		c.largeWrite.average(), c.read.average(), c.scrub.average(), c.send.average(), c.receive.average(), c.smallWrite.average(),
		c.background.average(), c.amplification())
}

// check fails the test if large I/O is split, or if defragmentation moves too much. writes is the limit for writing a MiB,
// and moved that for the bytes moved for each one written.
func (c costs) check(t *testing.T, writes, moved float64) {
	t.Helper()
	t.Log(c)
	if c.largeWrite.average() > writes || c.receive.average() > writes || c.smallWrite.average() > 1 {
		t.Error("writes are split")
	}
	if c.read.average() > 24 || c.scrub.average() > 24 || c.send.average() > 24 {
		t.Error("reads are split")
	}
	if c.amplification() > moved {
		t.Errorf("defragmentation moves more than %v times what hosts write", moved)
	}
}

// TestAged: large I/O stays large on a disk whose hosts are never idle. It checks the last third of the time.
func TestAged(t *testing.T) {
	for _, x := range []struct {
		name          string
		quick         bool
		writes, moved float64
		workload
	}{
		{"mixed", false, 8, 3, workload{percent: 70, kib: mixed}},
		{"hourly snapshots", true, 8, 3, workload{percent: 70, kib: mixed, snapshotHours: 1, snapshots: 24}},
		{"weekly snapshots", false, 8, 3.5, workload{percent: 40, kib: mixed, snapshotHours: 7 * 24, snapshots: 4}}, // they occupy the gaps
		{"4 KiB", false, 8, 3, workload{percent: 70, kib: []int64{4}}},
		{"large", false, 8, 3, workload{percent: 70, kib: []int64{4, 128, 256, 512}}},
		{"skewed", false, 8, 3, workload{percent: 70, kib: mixed, skewed: true}},
		{"85 percent", false, 8, 3, workload{percent: 85, kib: mixed}},
		{"95 percent", false, 24, 3, workload{percent: 95, kib: mixed}}, // the free space is only a few areas
	} {
		t.Run(x.name, func(t *testing.T) {
			testenv.Slow(t)
			if testing.Short() && !x.quick {
				t.Skip("runs without -short")
			}
			synctest.Test(t, func(t *testing.T) {
				a := newAgedDisk(t, *agedMiB*mib, x.workload)
				a.startDefragmenter()
				a.age(*agedDays * 2 / 3)
				a.age(*agedDays/3).check(t, x.writes, x.moved)
				t.Logf("the index takes %.1f GiB per TiB", float64(a.store.Space().Index)*1024/float64(a.data))
			})
		})
	}
}

// TestAgedRecovers: a disk that has aged without defragmentation, and has no empty area left, recovers under load. When
// the hosts stop, the defragmenter stops too.
func TestAgedRecovers(t *testing.T) {
	for _, x := range []struct {
		name  string
		quick bool
		workload
	}{
		{"mixed", true, workload{percent: 70, kib: mixed}},
		{"hourly snapshots", false, workload{percent: 70, kib: mixed, snapshotHours: 1, snapshots: 24}},
		{"4 KiB", false, workload{percent: 70, kib: []int64{4}}},
		{"85 percent", false, workload{percent: 85, kib: mixed}},
	} {
		t.Run(x.name, func(t *testing.T) {
			testenv.Slow(t)
			if testing.Short() && !x.quick {
				t.Skip("runs without -short")
			}
			synctest.Test(t, func(t *testing.T) {
				a := newAgedDisk(t, *agedMiB*mib, x.workload)
				a.age(*agedDays - 10)
				before := a.age(10)
				t.Log("without defragmentation:", before)
				if before.read.average() < 32 {
					t.Fatal("the disk has not aged")
				}

				a.startDefragmenter()
				recovery := a.age(14)
				t.Logf("the recovery moves %.1f times the data", float64(recovery.moved)/float64(a.data))
				if recovery.moved > 5*a.data {
					t.Error("that is too much")
				}
				a.age(10).check(t, 8, 3)
				a.checkComesToRest()
			})
		})
	}
}

// checkComesToRest fails the test if the passes go on without writes.
func (a *agedDisk) checkComesToRest() {
	idle := func() Stats {
		for range 4 * 24 {
			a.mu.Lock()
			a.checkpoint()
			a.mu.Unlock()
			time.Sleep(time.Hour)
		}
		return a.defragmenter.Stats()
	}
	idle()
	if first, second := idle(), idle(); first != second {
		a.t.Errorf("without writes, %+v became %+v", first, second)
	}
}

// BenchmarkPass measures the CPU time of a pass, without that of the device's I/O, after a tenth of the data was
// overwritten. The second pass only reads the maps.
func BenchmarkPass(b *testing.B) {
	a := newAgedDisk(b, *agedMiB*mib, workload{percent: 70, kib: mixed})
	a.defragmenter.cfg.RateMax = math.MaxInt64
	a.defragmenter.yield = throttle.New(0)
	timed := func() float64 {
		a.checkpoint()
		began := time.Now()
		a.defragmenter.pass(b.Context())
		return time.Since(began).Seconds()
	}

	for b.Loop() {
		for a.costs = (costs{}); a.costs.written < a.data/10; {
			a.writeOnce()
		}
		b.ReportMetric(timed()*1e6/float64(a.costs.smallWrite.operations), "µs/write")
		b.ReportMetric(timed()*(1<<40)/float64(a.data), "scan-s/TiB")
	}
}
