package snapshots

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// TestScheduleSparesRestoredSnapshots: a restored schedule may keep fewer snapshots than the administrator has chosen since. So it
// deletes none from before the restore for a while, and later ones as usual.
func TestScheduleSparesRestoredSnapshots(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		const before, after = "auto-20261201-000000", "auto-20261201-000100"
		r := newRig(t)
		r.must(r.schedule(time.Minute, "1", "a"))
		r.runAt(0)
		r.keepBelow.Store(2)
		r.runAt(time.Minute)
		r.runAt(2 * time.Minute)
		if !r.has("a", before) || r.has("a", after) {
			t.Errorf("the snapshot from before the restore is there: %v; the one after it: %v", r.has("a", before), r.has("a", after))
		}
		r.keepBelow.Store(0)
		r.runAt(3 * time.Minute)
		if r.has("a", before) {
			t.Error("the snapshot from before the restore stays for ever")
		}
	})
}
