package multiraft

import (
	"errors"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// abandonEvery is the shortest time between two proposals of a group to abandon a cut.
const abandonEvery = 100 * time.Millisecond

var errHeld = errors.New("multiraft: a snapshot of the volume is being taken")

// HoldOf returns the cut that holds a volume in a group, 0 for none, and for how long the group has known that.
func HoldOf(g *Group, v layout.VolumeID) (cut uint64, age time.Duration) { return g.content.Hold(v) }

// held tells whether a cut holds the volume of a command, which then need not reach the log. A mutation that meets a hold
// older than cut.HoldMax has the cut abandoned. So no timer is needed, and a hold that delays no host keeps no group awake.
func held(g *Group, c *copyset.Command) bool {
	if !c.Op.Mutates() {
		return false
	}
	n, age := HoldOf(g, c.Chunk.Volume)
	if n == 0 || age < cut.HoldMax {
		return n != 0
	}
	if now, last := int64(g.host.now()), g.abandoned.Load(); now-last >= int64(abandonEvery) && g.abandoned.CompareAndSwap(last, now) {
		g.Propose(&copyset.Command{Op: copyset.OpAbandon, Seq: layout.Seq(n)}, abandonment{g})
	}
	return true
}

// abandonment waits for the end of a hold. If the proposal fails, the next mutation makes another one.
type abandonment struct{ g *Group }

// Done implements Waiter.
func (a abandonment) Done(r Reply) {
	if r.Status == Done {
		a.g.node.Event("the cut of a snapshot took too long, and writes go on", nil)
	}
}
