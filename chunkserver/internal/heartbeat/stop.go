package heartbeat

import (
	"context"
	"time"

	"go.uber.org/zap"
)

const (
	// leaveMax bounds the wait for takeovers before a stop.
	leaveMax = 3 * time.Second
	// stopTimeout bounds the report of a stop.
	stopTimeout = time.Second
)

// Leave announces a stop while Run continues, and waits until the other replicas have taken over the copysets with two. It also
// waits without a response, because the active metaserver may be stopping with this machine.
func (b *Beat) Leave() {
	b.leaving.Store(true)
	b.hurry()
	select {
	case <-b.left:
	case <-time.After(leaveMax):
		b.cfg.Logger.Info("stopping before the other replicas have taken over: hosts may have to wait for that")
	}
}

// ReportStop sends a final heartbeat after Run has returned, so that the metaserver marks the chunkserver down
// immediately. Orders in the response are ignored.
func (b *Beat) ReportStop() {
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	r := b.report()
	r.Stopping = true
	if _, err := b.meta.ChunkserverHeartbeat(ctx, r); err != nil {
		b.cfg.Logger.Info("the stop was not reported: the metaserver will notice it after down-after", zap.Error(err))
	}
}
