package console

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/control/outage"
)

// outageView describes a cluster without a quorum. No visitor can be authenticated then, so it has only the public part of
// the incident.
type outageView struct {
	*metav1.Incident
	// Steps are those of the remedy, the harmless one first.
	Steps apistate.Steps
}

// updateOutage looks for an outage if a call of the console's own has failed with err, and otherwise forgets the last one.
// Visitors only read the result, so they cause no call with the console's credentials.
func (c *Console) updateOutage(ctx context.Context, err error) {
	var view *outageView
	if code := status.Code(err); code == codes.Unavailable || code == codes.DeadlineExceeded {
		incident, _ := outage.Find(ctx, c.own, c.o.Identity)
		if incident != nil {
			view = &outageView{Incident: outage.Public(incident), Steps: apistate.StepsOf(incident)}
		}
	}
	c.outage.Store(view)
}

// checkQuorum returns an error during an outage.
func (c *Console) checkQuorum() error {
	if view := c.outage.Load(); view != nil {
		return status.Error(codes.Unavailable, outage.Headline(view.Incident))
	}
	return nil
}
