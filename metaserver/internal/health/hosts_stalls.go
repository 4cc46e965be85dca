package health

import (
	"fmt"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// isHostSide reports whether a path was lost between the host and the portal, and not at the gateway.
func isHostSide(l *metav1.LostPath) bool {
	return l.GetCause() == apistate.PathTimeout || l.GetCause() == apistate.PathStalled
}

// stalledLinks says between which addresses data does not get through.
func (l loss) stalledLinks() string {
	var links []string
	for _, s := range l.stalled {
		links = append(links, fmt.Sprintf("%s and portal %s (MTU %d)", s.GetAddress(), s.GetPortal(), s.GetMtu()))
	}
	return "small packets pass, but data does not, between " + format.Few(distinct(links), listMax)
}

// stallRemedy is empty if no path has stalled.
func (l loss) stallRemedy() action.Remedy {
	if len(l.stalled) == 0 {
		return nil
	}
	return action.Remedy{
		action.Words("Check that each switch port between the host and the portal allows that MTU, or lower the MTU of the host's interface."),
		action.Format("If the MTU is right, look for packet loss there (%s, A path fails).", action.Manual("docs/hosts.md")),
	}
}
