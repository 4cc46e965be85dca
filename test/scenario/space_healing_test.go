package scenario

import (
	"slices"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// TestHealingLimit: four machines warn above their limit, the remedy ends the alarm, and they heal just below the limit.
func TestHealingLimit(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		const id = "pool-too-full-to-heal"
		r := smallRack(t, 96, 96, 96, 96)
		limit := uint32(r.status().GetUsable()[0].GetHealing().GetLimit() / mib)
		db, extra := r.volume("db", "128MiB --chunk-size 1MiB"), r.volume("extra", "16MiB --chunk-size 1MiB")
		overwrite(t, db, limit*97/100, 0)
		r.awaitPoolData("default", 3*int64(limit*97/100)*mib)
		if slices.ContainsFunc(r.status().GetAlarms(), func(a *metav1.Alarm) bool { return a.GetId() == id }) {
			t.Fatal("the alarm is raised below the limit")
		}
		says(t, r.run("pool show default"), "Self-healing:", "after the loss of a machine")

		overwrite(t, extra, 6, 0)
		r.AwaitAlarm(id, time.Minute)
		says(t, r.try("status").Output, "Pool default is too full to heal", "ashlar cluster space")
		extra.Close()
		r.unexport("extra")
		r.run("volume delete extra --now")
		r.healthy()

		r.Chunkservers[3].Disk.SetFailed(true)
		r.awaitProblem("All its replicas have moved")
		filled(t, db, 0, limit*97/100, 0)
		says(t, r.run("pool show default"), "no spare zone")
	})
}
