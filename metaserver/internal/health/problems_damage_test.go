package health

import (
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestDamageIsNamed: the alarm gives the offsets in a striped volume, its snapshot and their bases, and joins neighbors.
func TestDamageIsNamed(t *testing.T) {
	db := &catalog.VolumeRecord{ID: 1, Name: "db", ChunkSize: 1 << 20, StripeUnit: 64 << 10, StripeCount: 2}
	clone := &catalog.VolumeRecord{ID: 3, Name: "vm", ChunkSize: 1 << 20, StripeUnit: 1 << 20, StripeCount: 1}
	monday := &snapshots.Record{Cut: 5, Name: "monday"}
	storedCopies := map[layout.VolumeID]*catalog.StoredCopy{
		1: {Record: db, Snapshots: []*snapshots.Record{monday}, Dependents: map[uint64][]catalog.Dependent{3: {{Volume: db, Snapshot: monday}}}},
		2: {Dependents: map[uint64][]catalog.Dependent{4: {{Volume: clone}}}},
	}
	var server topology.Chunkserver
	server.ID = 7
	server.Up = true
	p := &problems{
		cluster: viewOf(&topology.View{Chunkservers: []topology.Chunkserver{server}}, &catalog.View{}),
		m: &Input{Scrubs: map[layout.ChunkserverID]*metav1.Scrubbing{7: {Unrepairable: 6, Damaged: []*metav1.DamagedBlock{
			{Volume: 1, Block: 1, ContentVersion: 5},
			{Volume: 1, Chunk: 1, Block: 0},
			{Volume: 2, Chunk: 2, ContentVersion: 4},
			{Volume: 1, Chunk: 0, Block: 15},
			{Volume: 1, Block: 2, ContentVersion: 3},
			{Volume: 9},
		}}}},
	}
	p.damageProblems(func() map[layout.VolumeID]*catalog.StoredCopy { return storedCopies })
	want := "repair: 6 (8192 bytes at offset 61440 of volume db, 4096 bytes at offset 2097152 of the base of volume vm, " +
		"4096 bytes at offset 8192 of the base of snapshot db@monday, 4096 bytes at offset 4096 of snapshot db@monday)."
	if len(p.out) != 1 || !strings.HasSuffix(p.out[0].Text().Plain(), want) {
		t.Errorf("%v", p.out)
	}
}

// TestStallIsShown: the remedy for a stalled rebuild has its error, and does not say to wait.
func TestStallIsShown(t *testing.T) {
	c := topology.Copyset{Step: placement.StepCatchUp, CopysetState: &placement.CopysetState{
		Record: &placement.Copyset{ID: 4, Op: &placement.Operation{Kind: placement.KindAdd, NewPeer: 9, NewChunkserver: 2}},
		Leader: &placement.ReplicaReport{SnapshotError: "connection reset"}, LeaderOn: 1, NoProgress: 3 * time.Minute,
	}}
	v := clusterview.New(&topology.View{Placement: &placement.Cluster{}, Copysets: []topology.Copyset{c}}, &catalog.View{}, 0)
	const cause = `no progress for 3 min in the step "copy the data": chunkserver 1: connection reset`
	if got := v.Copyset(c).GetOperation().GetStalled(); got != cause {
		t.Errorf("the operation: %q", got)
	}
	got := newCluster(v).remedy([]placement.Violation{{Copyset: 4, Rule: placement.RuleReplicas, Running: true}}).Plain()
	if !strings.HasPrefix(got, "Check disk 1 and disk 2, because the move of a replica has stalled: connection reset.") {
		t.Errorf("the remedy: %q", got)
	}
}

// TestDamageOfUnrecordedVolume: blocks that no host can overwrite go with their volume.
func TestDamageOfUnrecordedVolume(t *testing.T) {
	var server topology.Chunkserver
	server.ID = 7
	server.Up = true
	cluster := &topology.View{Chunkservers: []topology.Chunkserver{server}, Usage: map[layout.VolumeID]uint64{8: 4096, 9: 4096}}
	scrub := &metav1.Scrubbing{Unrepairable: 1, Damaged: []*metav1.DamagedBlock{{Volume: 9}}}
	p := &problems{
		cluster: viewOf(cluster, &catalog.View{}),
		m:       &Input{Scrubs: map[layout.ChunkserverID]*metav1.Scrubbing{7: scrub}},
	}
	p.damageProblems(func() map[layout.VolumeID]*catalog.StoredCopy { return nil })
	if len(p.out) != 1 || !strings.HasSuffix(p.out[0].Remedy().Plain(), "(ashlar volume purge 9).") {
		t.Errorf("%v", p.out)
	}
}

// TestLeftoverOfDeletedVolume: no remedy purges a volume in the trash because its first copy is left over.
func TestLeftoverOfDeletedVolume(t *testing.T) {
	v := viewOf(
		&topology.View{Usage: map[layout.VolumeID]uint64{7: 4096, 8: 4096, 9: 4096}},
		&catalog.View{Trash: []*catalog.VolumeRecord{{ID: 7, Copy: 8}}},
	)
	if got := v.unrecordedVolumes(); len(got) != 1 || got[0] != 9 {
		t.Errorf("the unrecorded volumes are %v", got)
	}
}
