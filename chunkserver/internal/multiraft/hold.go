package multiraft

import (
	"errors"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// abandonEvery is the minimum interval between a group's proposals to abandon a cut (a snapshot's write barrier).
const abandonEvery = 100 * time.Millisecond

// holdCommits is the number of commits for which a hold may last beyond cut.HoldMax. On slow disks, the other copysets
// of the cut take that much longer to hold.
const holdCommits = 2

var errHeld = errors.New("multiraft: a snapshot of the volume is being taken")

// HoldOf returns the cut that holds a volume in a group, or 0, and how long the group has known of the hold.
func HoldOf(g *Group, v layout.VolumeID) (cut uint64, age time.Duration) { return g.content.Hold(v) }

// held reports whether a cut holds the command's volume, in which case the command need not reach the log. A mutation
// that finds an overdue hold causes the cut to be abandoned. This needs no timer, so a hold that delays no host keeps no
// group awake.
func held(g *Group, c *copyset.Command) bool {
	if !c.Op.Mutates() {
		return false
	}
	n, age := HoldOf(g, c.Chunk.Volume)
	if n == 0 || age < cut.HoldMax+holdCommits*g.CommitTime() {
		return n != 0
	}
	if now, last := int64(g.host.now()), g.abandoned.Load(); now-last >= int64(abandonEvery) && g.abandoned.CompareAndSwap(last, now) {
		g.Propose(&copyset.Command{Op: copyset.OpAbandon, Seq: layout.Seq(n)}, abandonment{g})
	}
	return true
}

// abandonment waits for the proposal that ends a hold. If it fails, the next mutation proposes again.
type abandonment struct{ g *Group }

// Done implements Waiter.
func (a abandonment) Done(r Reply) {
	if r.Status == Done {
		a.g.node.Event("snapshot write barrier timed out; resuming writes", nil)
	}
}
