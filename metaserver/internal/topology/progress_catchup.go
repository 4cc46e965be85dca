package topology

import (
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// replicaID identifies a member of a copyset.
type replicaID struct {
	copyset layout.CopysetID
	peer    layout.PeerID
}

// meteredCatchUp is a catch-up as the meter last saw it.
type meteredCatchUp struct {
	placement.CatchUp
	// sized is true once its raft snapshot counts in Progress.announced.
	sized bool
}

// Left returns the bytes that a replica of a catch-up task still needs. A raft snapshot has only what has changed, and its
// size is not known before it begins. It is assumed to have the same share of its copyset as the earlier ones.
func (p Progress) Left(u placement.CatchUp) uint64 {
	if !u.UpperBound() || p.announced >= p.stored {
		return u.Left
	}
	return uint64(float64(u.Left) * float64(p.announced) / float64(p.stored))
}

// observeCatchUps counts what the voters that are catching up have received, and adds their tasks to running.
func (m *meter) observeCatchUps(c *placement.Cluster, running map[TaskID]bool, now time.Time) {
	all := map[replicaID]meteredCatchUp{}
	for _, st := range c.Copysets {
		id := TaskID{Kind: TaskCatchUp, Pool: st.Record.Pool}
		for _, p := range st.Record.Peers {
			replica := replicaID{st.Record.ID, p.ID}
			before, known := m.catchUps[replica]
			u, continues := st.CatchUp(p.ID)
			if continues && m.tasks[id] == nil {
				m.tasks[id] = &metered{Progress: Progress{Started: now}}
			}
			task := m.tasks[id]

			switch {
			case known && continues:
				task.countStep(before.CatchUp, u)
			case known && task != nil && st.Leader != nil && st.Near(p.ID):
				task.countRest(before.CatchUp)
			}
			if !continues {
				continue
			}

			begun := u.Phase == placement.FromSnapshot
			if begun && !before.sized {
				task.announced += u.Sent + u.Left
				task.stored += st.Bytes
			}
			all[replica] = meteredCatchUp{u, begun || before.sized}
			running[id] = true
		}
	}
	m.catchUps = all
}

// countStep adds what a voter has received between two states of its catch-up.
func (t *metered) countStep(before, after placement.CatchUp) {
	switch {
	case after.Phase == placement.FromSnapshot && after.Sent >= before.Sent:
		t.Done += after.Sent - before.Sent
	case after.Phase == placement.FromSnapshot: // another attempt
		t.Done += after.Sent
	case after.Phase == placement.SnapshotWaits:
	case before.Phase != placement.FromLog:
		t.countRest(before)
	default:
		var done uint64
		if before.Commit > before.Applied {
			entries := min(after.Applied, before.Commit) - min(before.Applied, after.Applied)
			done = uint64(float64(before.Left) * float64(entries) / float64(before.Commit-before.Applied))
		}
		t.Done += done
		if before.Estimated == after.Estimated {
			t.added += int64(after.Left+done) - int64(before.Left)
		}
	}
}

// countRest adds what was left of a phase that has ended. A raft snapshot that began and ended between two reports counts
// with its estimate, unless that is only the upper bound.
func (t *metered) countRest(u placement.CatchUp) {
	if !u.UpperBound() || t.stored > 0 {
		t.Done += t.Left(u)
	}
}
