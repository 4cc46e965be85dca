package heartbeat

import (
	"context"
	"time"

	"go.uber.org/zap"
)

// stopTimeout bounds the report of a stop.
const stopTimeout = time.Second

// ReportStop sends a final heartbeat after Run has returned, so that the metaserver marks the chunkserver down
// immediately. It carries a full report, because older releases treat it as an ordinary heartbeat. Orders in the
// response are ignored.
func (b *Beat) ReportStop() {
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	r := b.report()
	r.Stopping = true
	if _, err := b.meta.ChunkserverHeartbeat(ctx, r); err != nil {
		b.cfg.Logger.Info("the stop was not reported: the metaserver will notice it after down-after", zap.Error(err))
	}
}
