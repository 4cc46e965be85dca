package diskspace

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

// TestWritesWaitForPurge: while the trash may free space, writes wait longer, but not for ever.
func TestWritesWaitForPurge(t *testing.T) {
	var d Disk
	for i, step := range []struct {
		now      time.Duration
		possible bool
		want     Verdict
	}{
		{0, true, Low}, {reclaimWait, true, Low}, {reclaimWait, false, Full}, {WaitMax - 1, true, Low}, {WaitMax, true, Full},
	} {
		d.SetPurgePossible(step.possible)
		d.Poll(step.now, func() Sample { return Sample{Usage: blockstore.Usage{Free: 100, Reserve: 100}} }, 50)
		if d.Verdict() != step.want {
			t.Errorf("step %d: verdict %d, want %d", i, d.Verdict(), step.want)
		}
	}
}
