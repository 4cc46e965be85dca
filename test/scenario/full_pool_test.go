package scenario

import (
	"strings"
	"testing"
	"time"
)

// TestFullPoolRecovers: a pool at 100 % returns to health by deletions alone. Each command that the status leads to runs as it is
// printed, on disks that are full at that time.
func TestFullPoolRecovers(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r := smallRack(t, 160, 160, 160)
		db := r.volume("db", "16MiB")
		for generation, name := range []string{"a", "b"} {
			fill(t, db, 0, 8, uint32(generation)*1000)
			r.run("volume snapshot create db --name %s", name)
		}
		fill(t, db, 0, 8, 2000)
		r.imported("golden", 12)
		r.run("volume snapshot create golden --name s")
		r.run("volume clone golden@s vm")
		vm := r.export("vm")
		fill(t, vm, 0, 12, 3000)
		r.run("volume delete golden --with-snapshots --now")
		r.imported("template", 8)
		r.run("volume snapshot create template --name s")
		r.run("volume clone template@s test")
		r.imported("old", 8)
		r.imported("unused", 24)

		bulk := &filler{t: t, client: r.volume("bulk", "1GiB")}
		bulk.fillUp()
		for _, line := range []string{"old", "test", "template --with-snapshots"} {
			r.run("volume delete %s", line)
		}
		time.Sleep(time.Minute)
		r.awaitSpace(map[string]int64{"trash": 16, "snapshots": 16, "deleted-bases": 12})
		says(t, r.run("cluster status"), "are full", "ashlar volume purge")
		r.runAction(r.AwaitAlarm("disk-full", waitMax).GetActions()[0])

		// The host takes what each step has freed. It would take the trash too, so that goes first.
		r.follow("trash", "template", 8)
		r.follow("trash", "old", 8)
		refill := func() {
			t.Helper()
			bulk.fillUp()
			r.AwaitAlarm("disk-full", waitMax)
		}
		refill()
		r.follow("snapshots", "db@a", 8)
		refill()
		r.follow("deleted-bases", "golden@s", 12)
		refill()
		r.follow("volumes", "unused", 24)

		// On the full disks, a schedule takes a snapshot, and lets the one expire whose blocks the host has unmapped.
		r.run("volume snapshot schedule vm --every 1m --keep 1")
		r.await("the first snapshot", func() bool { return strings.Count(r.run("volume snapshot list vm"), "\n") == 2 })
		refill()
		(&filler{t: t, client: vm}).unmap(12)
		r.awaitSpace(map[string]int64{"snapshots": 8 + 12})
		time.Sleep(time.Minute)
		r.awaitSpace(map[string]int64{"snapshots": 8})

		refill()
		r.follow("snapshots", "db@b", 8)
		refill()
		bulk.unmap(32)
		r.healthy()
		bulk.verify()
		filled(t, db, 0, 8, 2000)
	})
}

// TestScheduleRotatesOnFullDisks: a busy period takes the disks to 92 %. The next one fits only if the oldest snapshot expires.
func TestScheduleRotatesOnFullDisks(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r := smallRack(t, 64, 64, 64)
		db := r.volume("db", "32MiB")
		fill(t, db, 0, 32, 0)
		r.run("volume snapshot schedule db --every 1m --keep 2")
		newest := func() string {
			var all []struct{ Name string }
			r.decode("volume snapshot list db", &all)
			if len(all) == 0 {
				return ""
			}
			return all[len(all)-1].Name
		}
		at, last := uint32(0), ""
		for _, size := range []uint32{6, 10, 9} {
			r.await("the next snapshot", func() bool { return newest() != last })
			last = newest()
			time.Sleep(5 * time.Second)
			if !fill(t, db, at, size, 1000) {
				t.Fatalf("a write has failed beside:\n%s", r.run("volume snapshot list db"))
			}
			at += size
		}
	})
}
