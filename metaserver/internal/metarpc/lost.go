package metarpc

import (
	"context"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// lostWait bounds how long a call waits for lost blocks to be counted. With countWait it stays below the 4 s after which
// callers time out an attempt.
const lostWait = 750 * time.Millisecond

// countLost returns the current lost blocks of a version in the given copysets, or known if they do not respond in time.
func countLost(ctx context.Context, v snapshots.Version, in []layout.CopysetID, known *metav1.LostBlocks) *metav1.LostBlocks {
	if len(in) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lostWait)
	defer cancel()
	loss, err := termOf(ctx).Replicas.Lost(ctx, v, in)
	if err != nil {
		return known
	}
	return clusterview.LostBlocks(in, &loss)
}
