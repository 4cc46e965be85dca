package gateway

import (
	"fmt"

	"github.com/ashlar-storage/ashlar/gateway/internal/handoverstate"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// checkPredecessor refuses the state of a gateway whose cluster is below level.Oldest, so that the predecessor keeps
// serving. The level is 0 if no metaserver has reported one to it, as those before release 0.3.0 never do.
func checkPredecessor(s *handoverstate.Gateway) error {
	switch l := level.Level(s.GetLevel()); {
	case l == 0: // also until the first heartbeat is answered
		return fmt.Errorf("cannot take over the sessions: the running gateway has not learned the cluster's feature level, so try again "+
			"when a metaserver responds. If that does not help, %w", level.ErrTooOld)
	case l < level.Oldest:
		return fmt.Errorf("cannot take over the sessions: %w", level.ErrTooOld)
	}
	return nil
}
