package diskspace

import (
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

// TestJobsLeaveSpaceToHosts: on a disk of any size, their growth stops at 95 %. Their overwrites continue, and hosts get the rest.
func TestJobsLeaveSpaceToHosts(t *testing.T) {
	for _, capacity := range []int64{10 << 30, 10 << 40} {
		const forJobs = 512 * mib
		forHosts := capacity / 100 * hostPercent
		d := &fullDisk{t: t, usage: blockstore.Usage{Capacity: capacity + testMargin, Free: forJobs + forHosts + testMargin}}
		d.poll(pollEvery)
		if n := d.grow(1, Bulk, mib); n < forJobs || n > forJobs+int64(len(d.leaders))*mib {
			t.Errorf("capacity %d: a job has taken %d MiB", capacity, n/mib)
		}
		if _, decided := d.leaders[0].Take(d.now, members, &Write{Kind: Bulk, Bytes: mib, Growth: mib}); decided {
			t.Errorf("capacity %d: a write that may be an overwrite was decided", capacity)
		}
		if v := d.write(0, 1, Bulk, mib, 0); v != Open {
			t.Errorf("capacity %d: an overwrite of a job gets verdict %d", capacity, v)
		}
		if v := d.write(0, 2, Ordinary, mib, mib); v != Open {
			t.Errorf("capacity %d: a host gets verdict %d", capacity, v)
		}

		d.usage.PendingFree += 16 * mib // a deletion
		d.usage.Free -= mib
		d.poll(pollEvery)
		if v := d.write(0, 1, Bulk, mib, mib); v != Open {
			t.Errorf("capacity %d: after a deletion a job gets verdict %d", capacity, v)
		}
	}
}

// TestJobsOnOtherDisks: a disk with plenty of space sends no report, and that of the previous release treats jobs like hosts.
func TestJobsOnOtherDisks(t *testing.T) {
	d := &fullDisk{t: t, usage: blockstore.Usage{Capacity: 1 << 40, Free: 1 << 37}}
	d.poll(pollEvery)
	if d.leaders[0].Limited() {
		t.Errorf("a disk with space reports %+v", d.Report(1))
	}
	d.leaders[0].Note(2, Report{Share: 8 * mib}, d.now+pollEvery)
	for range 2 {
		if v := d.write(0, 1, Bulk, mib, mib); v != Open {
			t.Errorf("a job gets verdict %d", v)
		}
	}
}
