package metarpc

import (
	"context"
	"slices"
	"strings"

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
	p := a.s.viewOf(ctx)
	list, err := termOf(ctx).sessions.list(p.Cluster.Gateways, r)
	lost := slices.DeleteFunc(p.LostPaths(), func(l *metav1.LostPath) bool {
		differs := func(filter, name string) bool { return filter != "" && !strings.EqualFold(filter, name) }
		return differs(r.GetTarget(), l.GetTarget()) || differs(r.GetInitiator(), l.GetInitiator()) || differs(r.GetGateway(), l.GetGateway())
	})
	return &metav1.ListSessionsReply{Sessions: list, LostPaths: lost}, err
}
