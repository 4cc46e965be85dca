package metaserver

import (
	"context"
	"time"

	"go.uber.org/zap"
)

// followElection logs each change of the active metaserver while this one is a standby, and notes how long a witness stays active.
// It returns when ctx is done.
func (s *Server) followElection(ctx context.Context) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for last := ""; ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		c, ok := s.election.Active()
		s.witnessAttempts.observe(c.Address)
		if !ok || c.Address == last {
			continue
		}
		last = c.Address
		if last != s.cfg.advertised() {
			s.log.Info("this metaserver is a standby", zap.String("active", c.Name), zap.String("address", c.Address))
		}
	}
}
