package metarpc

import (
	"context"
	"fmt"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// ReportSessions implements metav1.NodeServer.
func (n *nodeServer) ReportSessions(ctx context.Context, r *metav1.ReportSessionsRequest) (*metav1.ReportSessionsReply, error) {
	t := termOf(ctx)
	name := t.Topology.Gateways.Name(r.GetGateway())
	if name == "" {
		return nil, apierr.New(apierr.NotFound, "gateway %d is not registered: register first", r.GetGateway())
	}
	nameSessions(t.Catalog.Targets, r.GetSessions())
	t.Inventory.Holders.Report(r.GetGateway(), r.GetSessions(), r.GetEnded()) // first, because checks wait for the next line
	if err := t.sessions.report(r.GetGateway(), name, r.GetSessions()); err != nil {
		return nil, err
	}
	t.Inventory.Paths.Report(r.GetGateway(), r.GetSessions(), r.GetTimedOut())
	t.Inventory.Refusals.Report(name, r)
	return &metav1.ReportSessionsReply{}, nil
}

// ListSessions implements metav1.AdminServer.
func (a *adminServer) ListSessions(ctx context.Context, r *metav1.ListSessionsRequest) (*metav1.ListSessionsReply, error) {
	resolveSessionFilter(ctx, r)
	p := a.s.viewOf(ctx)
	list, err := termOf(ctx).sessions.list(p.Cluster.Gateways, r)
	if err != nil {
		return nil, err
	}
	out, err := pageOfSessions(ctx, r, list, p.Cluster.Gateways)
	if err != nil || r.GetAfter() != "" {
		return out, err
	}
	differs := func(filter, name string) bool { return filter != "" && !strings.EqualFold(filter, name) }
	excluded := func(target, initiator, gateway string) bool {
		return differs(r.GetTarget(), target) || differs(r.GetInitiator(), initiator) || differs(r.GetGateway(), gateway)
	}
	out.LostPaths = slices.DeleteFunc(p.LostPaths(), func(l *metav1.LostPath) bool { return excluded(l.GetTarget(), l.GetInitiator(), l.GetGateway()) })
	out.RefusedLogins = slices.DeleteFunc(p.RefusedLogins(), func(l *metav1.RefusedLogin) bool { return excluded(l.GetTarget(), l.GetInitiator(), l.GetGateway()) })
	return out, nil
}

// visibleTargets returns a function that reports whether the caller may see the sessions of a target.
func visibleTargets(ctx context.Context) func(target string) bool {
	scope := scopeOf(ctx)
	if scope == nil {
		return func(string) bool { return true }
	}
	own := termOf(ctx).Catalog.TargetsIn(scope)
	return func(target string) bool { return own[strings.ToLower(target)] }
}

// pageOfSessions returns the page of a list that a request selects.
func pageOfSessions(ctx context.Context, r *metav1.ListSessionsRequest, list []*metav1.Session, gateways []topology.Gateway) (*metav1.ListSessionsReply, error) {
	visible := visibleTargets(ctx)
	list = slices.DeleteFunc(list, func(s *metav1.Session) bool { return !visible(s.GetTarget()) })
	ids := map[string]uint64{}
	for _, g := range gateways {
		ids[g.Name] = g.ID
	}
	key := func(s *metav1.Session) string {
		return fmt.Sprintf("%016x %s %s %08x", ids[s.GetGateway()], s.GetTarget(), s.GetInitiator(), s.GetTsih())
	}
	sessions, next, err := page(r, list, key, slices.Clone)
	return &metav1.ListSessionsReply{Sessions: sessions, Next: next, After: r.GetAfter()}, err
}
