package console

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/control/outage"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// updateOutage looks for an outage if a call of the console's own has failed with err, and otherwise forgets the last one.
// Visitors only read the result, so they cause no call with the console's credentials. None can be authenticated without
// a quorum, so it is only the public part of the incident.
func (c *Console) updateOutage(ctx context.Context, err error) {
	var incident *metav1.Incident
	if code := status.Code(err); code == codes.Unavailable || code == codes.DeadlineExceeded {
		incident, _ = outage.Find(ctx, c.own, c.o.Identity)
	}
	incident = outage.Public(incident)
	if incident != nil && c.o.OutageRemedy != nil { // all daemons are on this machine, and it has no service
		incident.Title = "No metadata service is available"
		incident.Text = "The metadata service or its store has stopped. Nothing can be changed, and nobody can sign in."
		incident.Steps, incident.Remedy, incident.Actions = apistate.NewSteps(c.o.OutageRemedy()).Fields()
	}
	c.outage.Store(incident)
}

// troubleOf returns the data of the page for an error. A metaserver that waits for something else is not away.
func troubleOf(err error) data {
	code := status.Code(err)
	unfinished, slow := errors.AsType[*metaclient.UnfinishedError](err)
	out := data{
		"Away": !slow && (code == codes.Unavailable || code == codes.DeadlineExceeded), "Slow": slow,
		"Denied": code == codes.Unauthenticated || code == codes.PermissionDenied,
	}
	if slow {
		out["Awaited"] = unfinished.Awaited
	}
	return out
}

// checkQuorum returns an error during an outage.
func (c *Console) checkQuorum() error {
	if incident := c.outage.Load(); incident != nil {
		return status.Error(codes.Unavailable, outage.Headline(incident))
	}
	return nil
}
