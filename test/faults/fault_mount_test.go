//go:build e2e

package faults

import (
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// TestFaultDisksNotMounted starts all chunkservers before their disks are mounted. They refuse to start and write nothing,
// and the cluster is healthy once the disks are back. The command in the refusal then moves one chunkserver off its disk.
func TestFaultDisksNotMounted(t *testing.T) {
	r := newRack(t)
	for _, zone := range []string{"a", "b", "c"} {
		r.addDisk(zone, e2e.DiskSize)
	}
	host := e2e.StartLoadOn(t, r.volume("db", "256M"), e2e.MixedLoad)
	host.Stop()
	host.Check("before", 0)

	refuses := func(d *rackDisk) {
		t.Helper()
		r.launch(d.name)
		select {
		case <-r.daemons[d.name].ended:
		case <-time.After(time.Minute):
			t.Fatalf("%s runs without its disk", d.name)
		}
		e2e.Says(t, r.log(d.name), "is the disk mounted?")
		if files, err := os.ReadDir(d.dir); err != nil || len(files) > 0 {
			t.Errorf("the mount point of %s: %v, %v", d.name, files, err)
		}
	}
	var mounts []func()
	for _, d := range r.disks {
		mounts = append(mounts, r.unmount(d))
		refuses(d)
	}
	for i, d := range r.disks {
		mounts[i]()
		r.startDisk(d)
	}
	s := r.awaitStatus("healthy", time.Minute, func(s rackStatus) bool { return s.Healthy })
	if len(s.Chunkservers) != 3 {
		t.Errorf("chunkservers: %+v", s.Chunkservers)
	}
	host.Verify("with the disks back")

	d := r.disks[0]
	old := r.id(d)
	r.unmount(d)
	refuses(d)
	e2e.Says(t, r.on("m2", regexp.MustCompile(`ashlar (chunkserver init [^"\n]*)`).FindStringSubmatch(r.log(d.name))[1]), "is confirmed")
	r.startDisk(d)
	if r.id(d) == old {
		t.Errorf("the empty directory has the id %d of the disk", old)
	}
}
