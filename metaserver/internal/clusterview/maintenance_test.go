package clusterview

import (
	"slices"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A maintenance moves the active metaserver. The new one may hear of the machine's leaders before it hears of the
// replicas that can take over. It must not conclude that the leaders have nowhere to go.
func TestPendingLeadersAfterFailover(t *testing.T) {
	const grace = 10 * time.Second
	tests := []struct {
		name        string
		age         time.Duration
		othersHeard bool
		want        []string
	}{
		{"the others have not reported yet", time.Second, false, []string{"raft leaders"}},
		{"the others have reported", time.Second, true, []string{"1 raft leader"}},
		{"the others are down", grace, false, nil},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			cluster := spaceView(make([][2]uint64, 3), []layout.ChunkserverID{1, 2, 3})
			cluster.Age = tt.age
			cluster.Placement.Servers[1].Maintenance = true
			copyset := cluster.Copysets[0].CopysetState
			copyset.Reports = map[layout.ChunkserverID]*placement.ReplicaReport{}
			for i := range cluster.Chunkservers {
				server := &cluster.Chunkservers[i]
				server.Heard = i == 0 || tt.othersHeard
				server.Up = server.Heard
				cluster.Placement.Servers[server.ID].Up = server.Up
				copyset.Record.Peers[i].Role = placement.Voter
				if server.Up {
					copyset.Reports[server.ID] = &placement.ReplicaReport{}
				}
			}
			copyset.Leader = copyset.Reports[1]
			copyset.LeaderOn = 1

			machine := &metav1.Machine{Disks: []*metav1.MachineDisk{{Chunkserver: 1}}}
			got := New(cluster, &catalog.View{}, grace).pendingLeaders(machine)
			if !slices.Equal(got, tt.want) {
				t.Errorf("pending: %q, want %q", got, tt.want)
			}
		})
	}
}
