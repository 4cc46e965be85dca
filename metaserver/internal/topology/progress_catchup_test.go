package topology

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// meterCatchUp returns the progress after a voter has been in some states, one each second. Its copyset has 1000 bytes.
func meterCatchUp(states ...placement.CatchUp) Progress {
	m := meter{tasks: map[TaskID]*metered{}}
	record := &placement.Copyset{Peers: []placement.Peer{{ID: 2, Chunkserver: 2}}}
	for i, u := range states {
		u.Peer = 2
		st := &placement.CopysetState{Record: record, Bytes: 1000, CatchUps: []placement.CatchUp{u}}
		c := &placement.Cluster{Servers: map[layout.ChunkserverID]*placement.Server{}, Copysets: []*placement.CopysetState{st}}
		m.observe(c, time.Unix(int64(i), 0))
	}
	return m.progress()[TaskID{Kind: TaskCatchUp}]
}

func TestProgressOfCatchUp(t *testing.T) {
	p := meterCatchUp(
		placement.CatchUp{Applied: 0, Commit: 100, Left: 1000},
		placement.CatchUp{Applied: 30, Commit: 110, Left: 800},
		placement.CatchUp{Applied: 60, Commit: 120, Left: 600},
	)
	if p.Done != 600 || p.Rate != 300 || p.Growth != 100 {
		t.Errorf("from the log, while hosts write: %+v", p)
	}

	waiting := placement.CatchUp{Phase: placement.SnapshotWaits, Left: 1000, Estimated: true}
	if left := meterCatchUp(waiting).Left(waiting); left != 1000 {
		t.Errorf("the first raft snapshot is estimated at %d", left)
	}

	p = meterCatchUp(
		waiting,
		placement.CatchUp{Phase: placement.FromSnapshot, Sent: 40, Left: 60},
		placement.CatchUp{Phase: placement.SnapshotWaits, Left: 60},
		placement.CatchUp{Phase: placement.FromSnapshot, Sent: 10, Left: 50},
		placement.CatchUp{Applied: 100, Commit: 110, Left: 5},
	)
	if p.Done != 100 || p.Left(waiting) != 100 {
		t.Errorf("a raft snapshot that was resumed: %+v", p)
	}
}
