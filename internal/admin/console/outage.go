package console

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/outage"
)

// updateOutage looks for an outage if a call of the console's own has failed with err, and otherwise forgets the last one.
// Visitors only read the result, so they cause no call with the console's credentials. None can be authenticated without
// a quorum, so it is only the public part of the incident.
func (c *Console) updateOutage(ctx context.Context, err error) {
	var incident *metav1.Incident
	if code := status.Code(err); code == codes.Unavailable || code == codes.DeadlineExceeded {
		incident, _ = outage.Find(ctx, c.own, c.o.Identity)
	}
	c.outage.Store(outage.Public(incident))
}

// checkQuorum returns an error during an outage.
func (c *Console) checkQuorum() error {
	if incident := c.outage.Load(); incident != nil {
		return status.Error(codes.Unavailable, outage.Headline(incident))
	}
	return nil
}
