package metarpc

import (
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

// ReportSessions implements metav1.NodeServer.
func (n *nodeServer) ReportSessions(ctx context.Context, r *metav1.ReportSessionsRequest) (*metav1.ReportSessionsReply, error) {
	t := termOf(ctx)
	name := t.Topology.Gateways.Name(r.GetGateway())
	if name == "" {
		return nil, apierr.New(apierr.NotFound, "gateway %d is not registered: register first", r.GetGateway())
	}
	if err := t.sessions.report(r.GetGateway(), name, r.GetSessions()); err != nil {
		return nil, err
	}
	t.Inventory.Paths.Report(r.GetGateway(), r.GetSessions())
	return &metav1.ReportSessionsReply{}, nil
}

// ListSessions implements metav1.AdminServer.
func (a *adminServer) ListSessions(ctx context.Context, r *metav1.ListSessionsRequest) (*metav1.ListSessionsReply, error) {
	t := termOf(ctx)
	list, err := t.sessions.list(t.Topology.View().Gateways, r)
	return &metav1.ListSessionsReply{Sessions: list}, err
}
