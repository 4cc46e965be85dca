package chunkserver

import (
	"os"
	"path/filepath"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// TestStoreFollowsLevel: the store keeps the format that earlier releases read until the cluster's level excludes them.
// It never goes back, although a metadata restore can lower the level.
func TestStoreFollowsLevel(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		b := newTestbed(t, 1)
		format := func() byte {
			identity, err := os.ReadFile(filepath.Join(b.nodes[1].dir, "store", "IDENTITY"))
			if err != nil {
				t.Fatal(err)
			}
			return identity[8]
		}
		for i, step := range []struct {
			level  level.Level
			format byte
		}{{level.Deltas - 1, 2}, {level.Deltas, 3}, {level.Moves, 4}, {level.Deltas, 4}, {level.Changes, 5}, {level.Moves, 5}, {level.BlockDates, 6}, {level.Changes, 6}} {
			revision := int64(i + 1)
			m := &salvageMeta{reply: &metav1.ChunkserverHeartbeatReply{ElectionRevision: revision, IntervalMs: 50, Level: uint32(step.level)}}
			if err := b.restartWith(1, m); err != nil {
				t.Fatal(err)
			}
			m.await(t, "the response is stored", func(r *metav1.ChunkserverHeartbeatRequest, _ *metav1.CopysetReport) bool {
				return r.GetElectionRevision() == revision && format() >= step.format
			})
			b.halt(1)
			if format() != step.format {
				t.Errorf("format %d at level %d, want %d", format(), step.level, step.format)
			}
		}
	})
}
