package snapshots

import (
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestRoundOfAReplacedDeletion: between the choice of a round and its start, its last record is removed and another volume's snapshot of the
// same cut is deleted. The round leaves that one to the next round.
func TestRoundOfAReplacedDeletion(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.must(r.Step(t.Context(), 1, cut.Hold, 7, []layout.VolumeID{2}))
		d := newDeleter(r.Snapshots) // it does not run
		a := &Record{Volume: 1, Cut: 7, State: Deleting, Ranges: 1}
		b := &Record{Volume: 2, Cut: 7, State: Deleting, Ranges: 1}
		d.setLocked(a, true)
		stale := d.due(1)[7]
		d.setLocked(a, false)
		d.setLocked(b, true)
		d.round(t.Context(), 7, stale)
		d.round(t.Context(), 7, d.due(1)[7])
		r.settles("", 0)
	})
}
