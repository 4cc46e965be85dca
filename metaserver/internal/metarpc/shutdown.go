package metarpc

import (
	"context"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/maintenance"
)

// hostsListed bounds the hosts in a reply, and hostsNamed those in an error.
const hostsListed, hostsNamed = 1000, 20

// ShutdownCluster implements metav1.AdminServer.
func (a *adminServer) ShutdownCluster(ctx context.Context, r *metav1.ShutdownClusterRequest) (*metav1.ShutdownClusterReply, error) {
	t := termOf(ctx)
	out := &metav1.ShutdownClusterReply{}
	d, err := maintenance.Length(r.GetStartSeconds())
	switch {
	case err != nil:
	case r.GetCancel() && r.GetCheck():
		err = apierr.New(apierr.Invalid, "cancel and check exclude each other: set one of them")
	case r.GetCancel():
		err = t.Maintenance.CancelShutdown(ctx)
	case !t.Maintenance.State().Shutdown.Stopping():
		if out.Hosts, err = a.s.checkShutdown(ctx, r.GetForce()); err == nil && !r.GetCheck() {
			err = t.Maintenance.Shutdown(ctx, d)
		}
	}
	if err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	out.Machines, out.ByHand = t.Maintenance.ShutdownPlan()
	out.Shutdown = a.s.viewOf(ctx).Shutdown()
	return out, nil
}

// checkShutdown returns the hosts that are logged in, or why the cluster cannot be shut down.
func (s *Server) checkShutdown(ctx context.Context, force bool) (hosts []string, err error) {
	t := termOf(ctx)
	began := s.o.Identity.Now()
	if err := t.Maintenance.ShutdownAdmissible(); err != nil {
		return nil, err
	}
	var silent []string
	err = s.awaitReports(ctx, began, func() bool {
		hosts, silent = s.stopState(t.Term, nil).Hosts(began)
		return len(silent) == 0 && t.Topology.Heard() && !slices.ContainsFunc(s.viewOf(ctx).Machines(), func(m *metav1.Machine) bool {
			return m.GetSupervised() && m.GetState() != apistate.MachineDown && t.Inventory.Reports()[m.GetId()].At.IsZero()
		})
	})
	addForce := action.ForceShutdown.Say("add --force")
	switch {
	case err != nil || force:
		return hosts[:min(len(hosts), hostsListed)], err
	case len(hosts) > hostsNamed:
		hosts = append(hosts[:hostsNamed], "more (ashlar session list)")
		fallthrough
	case len(hosts) > 0:
		return nil, apierr.New(apierr.Precondition, "hosts are logged in, and their I/O would stall: %s. Shut them down or log them out, or %s",
			strings.Join(hosts, ", "), addForce)
	case len(silent) > 0:
		return nil, apierr.New(apierr.Precondition, "hosts may be logged in, because %s has not reported its sessions: retry, or %s", silent[0], addForce)
	}
	return nil, nil
}
