package gateway

import (
	"fmt"

	"github.com/ashlar-storage/ashlar/gateway/internal/handoverstate"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// checkPredecessor refuses the state of a gateway whose cluster is below level.Oldest, so that the predecessor keeps
// serving. The level is 0 if no metaserver has reported one to it, as those before release 0.3.0 never do.
func checkPredecessor(s *handoverstate.Gateway) error {
	if level.Level(s.GetLevel()) < level.Oldest {
		return fmt.Errorf("cannot take over the sessions: %w", level.ErrTooOld)
	}
	return nil
}
