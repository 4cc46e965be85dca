package multiraft

import (
	"testing"
	"testing/synctest"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestStateFull: initiators that never say which outcomes they know fill the state of a copyset. They have to wait before it is too long
// for a checkpoint. Others write all the same, and there is room again when one of them comes anew.
func TestStateFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const most, initiators = 64 << 10, 40
		c := newCluster(t, 3, func(cfg *Config) { cfg.StateBytesMax = most })
		c.found(1, 2, 3)
		lead := c.leader()
		miscompare := func(ini layout.InitiatorID, seq layout.Seq) copyset.Command {
			cmd := c.command(0, 9)
			cmd.Op = copyset.OpCompareAndWrite
			cmd.Length = uint32(len(cmd.Payload) / 2)
			cmd.CRCs = nil
			cmd.Initiator = ini
			cmd.Seq = seq
			return cmd
		}
		other := c.command(0, 1)
		other.Initiator = 1000
		c.retry(other)
		var r Reply
		seq := layout.Seq(0)
		for r.Status != Busy && seq < 1000 {
			seq++
			for ini := range layout.InitiatorID(initiators) {
				r = c.propose(lead, miscompare(1+ini, seq))
				if r.Status != Done {
					break
				}
			}
		}
		if r.Status != Busy || r.Err == nil {
			t.Fatalf("number %d of each: %+v", seq, r)
		}
		if size := c.group(lead).content.StateSize(); size < most || size > most+initiators*100 {
			t.Errorf("the state has %d bytes", size)
		}
		for i := range 10 {
			other = c.command(i, 2)
			other.Initiator = 1000
			other.LowWater = other.Seq
			if r := c.propose(lead, other); r.Status != Done || r.Outcome.Code != copyset.OK {
				t.Errorf("a write of another: %+v", r)
			}
		}
		raise := copyset.Command{Op: copyset.OpRaise, Chunk: other.Chunk, Initiator: 1, Fence: testFence, Access: 1}
		raise.Fence.Epoch++
		if r := c.propose(lead, raise); r.Status != Done {
			t.Errorf("a new epoch: %+v", r)
		}
		if r := c.propose(lead, miscompare(2, seq+1)); r.Status != Done {
			t.Errorf("with room: %+v", r)
		}
		c.equal(1, 2, 3)
	})
}
