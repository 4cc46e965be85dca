package raftnode

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sideload"
)

// TestAppliedWakes: only the notice of a few small writes waits for the worker's next round, and only while there are
// ticks. It does not keep a later event from waking the worker.
func TestAppliedWakes(t *testing.T) {
	entry := func(op copyset.Op, n int) *raftpb.Entry {
		return &raftpb.Entry{Data: (&copyset.Command{Op: op, Payload: make([]byte, n)}).AppendTo(nil)}
	}
	small, half := entry(copyset.OpWrite, 4096), entry(copyset.OpWrite, sideload.Min/2)
	for name, c := range map[string]struct {
		entries      []*raftpb.Entry
		quiet, wakes bool
	}{
		"small writes":        {entries: []*raftpb.Entry{small, small}},
		"quiesced":            {entries: []*raftpb.Entry{small}, quiet: true, wakes: true},
		"a backlog":           {entries: []*raftpb.Entry{half, half}, wakes: true},
		"the start of a term": {entries: []*raftpb.Entry{{}, small}, wakes: true},
		"a write barrier":     {entries: []*raftpb.Entry{small, entry(copyset.OpHold, 8)}, wakes: true},
		"a membership change": {entries: []*raftpb.Entry{{Type: raftpb.EntryConfChangeV2.Enum(), Data: small.Data}}, wakes: true},
	} {
		n := &Node{w: newWorker(&Workers{clock: sched.NewClock(nil)})}
		if c.quiet {
			n.period.Add(1)
		}
		n.Applied(&raftpb.Message{Entries: c.entries})
		if n.w.mu.rung != c.wakes || len(n.w.mu.queue) != 1 {
			t.Errorf("%s: woken %v, with %d events", name, n.w.mu.rung, len(n.w.mu.queue))
		}
		n.ConfirmDir()
		if !n.w.mu.rung {
			t.Errorf("%s: the next event did not wake the worker", name)
		}
	}
}
