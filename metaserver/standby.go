package metaserver

import (
	"context"
	"time"

	"go.uber.org/zap"
)

// logStandby logs each change of the active metaserver while this one is a standby. It returns when ctx is done.
func (s *Server) logStandby(ctx context.Context) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for last := ""; ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		c, ok := s.election.Active()
		if !ok || c.Address == last {
			continue
		}
		last = c.Address
		if last != s.cfg.advertised() {
			s.log.Info("this metaserver is a standby", zap.String("active", c.Name), zap.String("address", c.Address))
		}
	}
}
