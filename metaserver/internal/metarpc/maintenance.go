package metarpc

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/maintenance"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/stopcheck"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// reportsMax bounds the wait for new reports, because callers abandon an attempt after 4 s.
	reportsMax = 2500 * time.Millisecond
	// reportsPoll is the polling interval of that wait.
	reportsPoll = 100 * time.Millisecond
)

// StopState returns the input of stopcheck.Check for a term.
func (s *Server) StopState(ctx context.Context, t *Term) *stopcheck.Cluster {
	return s.stopState(t, s.o.Blocked(ctx))
}

func (s *Server) stopState(t *Term, blocked []clusterview.Blocked) *stopcheck.Cluster {
	m := &clusterview.Metaserver{Candidates: s.o.Candidates(), Blocked: blocked, EtcdMembers: t.EtcdMembers.View(), EtcdBuiltin: t.EtcdMembers.Builtin()}
	m.Etcd, _ = s.o.Etcd()
	p := clusterview.New(t.Topology.View(), t.Catalog.ViewOf(), s.o.StartGrace).WithInventory(t.Inventory, s.o.Candidates)
	return p.WithMaintenance(t.Maintenance, t.EtcdMembers).StopState(m, t.lastSessions)
}

// lastSessions returns a gateway's last report of its sessions, and its time.
func (t *Term) lastSessions(gateway uint64) ([]*metav1.Session, time.Time) {
	r := t.sessions.of(gateway)
	return r.list, r.at
}

// awaitReports calls settled until it returns true, or until reportsMax after began.
func (s *Server) awaitReports(ctx context.Context, began time.Time, settled func() bool) error {
	defer awaited.On(ctx, awaited.Named("the daemons"))()
	return wait.Until(ctx, reportsPoll, func() (bool, error) { return settled() || s.o.Identity.Now().Sub(began) >= reportsMax, nil })
}

// stopQuery asks whether machines can be stopped, by the reports that arrive after the call began.
type stopQuery struct {
	s        *Server
	t        *Term
	machines []string
	began    time.Time
	blocked  []clusterview.Blocked
}

func (s *Server) newStopQuery(ctx context.Context, machines ...string) *stopQuery {
	q := &stopQuery{s: s, t: termOf(ctx).Term, began: s.o.Identity.Now(), blocked: s.o.Blocked(ctx)}
	for _, name := range machines {
		if m := q.t.Credentials.Find(name); m != nil {
			name = m.Name
		}
		if !slices.Contains(q.machines, name) {
			q.machines = append(q.machines, name)
		}
	}
	return q
}

func (q *stopQuery) state() *stopcheck.Cluster { return q.s.stopState(q.t, q.blocked) }

// reasons returns the reasons against the stop now.
func (q *stopQuery) reasons() []stopcheck.Reason {
	return stopcheck.Check(q.state(), q.machines, stopcheck.Options{Since: q.began})
}

// await returns the reasons once reports are no longer missing. If they are all temporary, it waits for their end too.
func (q *stopQuery) await(ctx context.Context) (out []stopcheck.Reason, err error) {
	err = q.s.awaitReports(ctx, q.began, func() bool {
		out = q.reasons()
		lasting := slices.ContainsFunc(out, func(r stopcheck.Reason) bool { return !r.Temporary })
		return len(out) == 0 || lasting && !slices.ContainsFunc(out, func(r stopcheck.Reason) bool { return r.ID == stopcheck.Unknown })
	})
	return out, err
}

// CheckStop implements metav1.AdminServer.
func (a *adminServer) CheckStop(ctx context.Context, r *metav1.CheckStopRequest) (*metav1.CheckStopReply, error) {
	if len(r.GetNames()) == 0 {
		return nil, apierr.New(apierr.Invalid, "name the machines to stop: see ashlar machine list")
	}
	q := a.s.newStopQuery(ctx, r.GetNames()...)
	c := q.state()
	for _, name := range q.machines {
		if q.t.Credentials.Find(name) == nil && len(c.Daemons(name)) == 0 {
			return nil, apierr.New(apierr.NotFound, "there is no machine %q: see ashlar machine list. Name a server whose daemons have no certificate "+
				"by its address in ashlar chunkserver list", name)
		}
	}
	reasons, err := q.await(ctx)
	out := &metav1.CheckStopReply{Ok: len(reasons) == 0, Daemons: q.state().Daemons(q.machines...)}
	for _, r := range reasons {
		out.Reasons = append(out.Reasons, &metav1.StopReason{
			Id: r.ID, Text: r.Text, Remedy: r.Remedy.Plain(), RemedyParts: apistate.NewParts(r.Remedy.Text()), Temporary: r.Temporary,
		})
	}
	return out, err
}

// CheckReboot implements metav1.TrustServer.
func (ts *trustServer) CheckReboot(ctx context.Context, _ *metav1.CheckRebootRequest) (*metav1.CheckRebootReply, error) {
	id := trust.CallerOf(ctx).ID
	if termOf(ctx).Credentials.Find(id) == nil {
		return nil, apierr.New(apierr.Precondition, "only a machine with a certificate can ask whether it may reboot")
	}
	reasons, err := ts.s.newStopQuery(ctx, id).await(ctx)
	out := &metav1.CheckRebootReply{}
	for _, r := range reasons {
		out.Unsure = out.GetUnsure() || r.ID == stopcheck.Unknown
		if r.CatchUp && out.GetCatchUp() == "" {
			out.CatchUp = r.Text
			out.SecondsLeft = ts.s.viewOf(ctx).CatchUpSeconds()
		}
	}
	return out, err
}

// findMachine returns the message of a machine. byHand says what to do in a cluster without machines.
func (s *Server) findMachine(ctx context.Context, name, byHand string) (*metav1.Machine, error) {
	all := s.viewOf(ctx).Machines()
	found := termOf(ctx).Credentials.Find(name)
	for _, m := range all {
		if found != nil && m.GetId() == found.ID {
			return m, nil
		}
	}
	if len(all) == 0 {
		return nil, apierr.New(apierr.NotFound, "the daemons of this cluster have no certificates, so it has no machines: %s", byHand)
	}
	return nil, apierr.New(apierr.NotFound, "there is no machine %q: see ashlar machine list", name)
}

// SetMaintenance implements metav1.AdminServer.
func (a *adminServer) SetMaintenance(ctx context.Context, r *metav1.SetMaintenanceRequest) (*metav1.SetMaintenanceReply, error) {
	t := termOf(ctx)
	until := time.Now().Add(confirmMax)
	out := &metav1.SetMaintenanceReply{}
	m, err := a.s.findMachine(ctx, r.GetName(), "check the server with ashlar machine ok-to-stop ADDRESS, and start its daemons again within the "+
		"metaservers' recover-after")
	switch {
	case err != nil:
		return nil, err
	case r.GetOn():
		out.Warnings, err = a.s.beginMaintenance(ctx, m, r)
	default:
		err = t.Maintenance.End(ctx, m.GetId())
		if m.GetMaintenance() != nil && (m.GetState() == apistate.MachineDown || m.GetState() == apistate.MachineDegraded) {
			out.Warnings = []string{fmt.Sprintf("%s is %s. Replicas that have been down for longer than recover-after are now rebuilt.", m.GetName(), m.GetState())}
		}
	}
	if err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	late, err := t.Exports.await(ctx, t.Topology, until)
	if err != nil {
		return nil, err
	}
	if len(late) > 0 && r.GetOn() {
		out.Warnings = append(out.Warnings, fmt.Sprintf("These gateways have not confirmed the new preferred paths yet: %s.", strings.Join(late, ", ")))
	}
	m, err = a.s.findMachine(ctx, m.GetId(), "")
	out.Maintenance = m.GetMaintenance()
	return out, err
}

// beginMaintenance starts or extends a maintenance, and returns the reasons that force has overridden.
func (s *Server) beginMaintenance(ctx context.Context, m *metav1.Machine, r *metav1.SetMaintenanceRequest) (warnings []string, err error) {
	t := termOf(ctx)
	q := s.newStopQuery(ctx, m.GetName())
	d, err := maintenance.Length(r.GetSeconds())
	if err != nil {
		return nil, err
	}
	if err := t.Maintenance.Admissible(m.GetId()); err != nil {
		return nil, err
	}
	if m.GetMaintenance() == nil {
		if _, err := q.await(ctx); err != nil {
			return nil, err
		}
	}
	err = t.Maintenance.Begin(ctx, m.GetId(), d, func() error {
		var lines []string
		for _, reason := range q.reasons() {
			warnings, lines = append(warnings, reason.Text), append(lines, "- "+reason.String())
		}
		if len(lines) == 0 || r.GetForce() {
			return nil
		}
		return apierr.New(apierr.Precondition, "%s cannot be stopped now:\n%s\nWait until it can (ashlar machine ok-to-stop %s --wait), or %s",
			m.GetName(), strings.Join(lines, "\n"), names.Shell(m.GetName()), action.ForceMaintenance.Say("add --force to accept this"))
	})
	return warnings, err
}

// DrainMachine implements metav1.AdminServer.
func (a *adminServer) DrainMachine(ctx context.Context, r *metav1.DrainMachineRequest) (*metav1.DrainMachineReply, error) {
	t := termOf(ctx)
	out := &metav1.DrainMachineReply{}
	m, err := a.s.findMachine(ctx, r.GetName(), "remove each disk of the server (ashlar disk remove ID)")
	if err != nil {
		return nil, err
	}
	if !r.GetCancel() {
		known := func() bool {
			_, silentGateways := a.s.stopState(t.Term, nil).Hosts(time.Time{})
			return t.Topology.Heard() && len(silentGateways) == 0 && (!t.EtcdMembers.Builtin() || t.EtcdMembers.View() != nil)
		}
		if err := a.s.awaitReports(ctx, a.s.o.Identity.Now(), known); err != nil {
			return nil, err
		}
	}
	check := func() error {
		drains := t.Maintenance.State().Drains
		err := t.EtcdMembers.CheckDrain(m.GetId(), m.GetName(), func(id string) bool { return drains[id] != nil })
		if err != nil && r.GetForce() {
			out.Warnings = append(out.Warnings, fmt.Sprintf("The etcd member of %s stays until another machine can take it.", m.GetName()))
			err = nil
		}
		return err
	}
	if !alreadyApplied(ctx, metastore.ErrAlreadyApplied) { // the chunkservers would change before the store notices a retry
		if err := t.Maintenance.Drain(ctx, m.GetId(), r.GetCancel(), check); err != nil && !alreadyApplied(ctx, err) {
			return nil, err
		}
	}
	for _, reason := range stopcheck.Check(a.s.stopState(t.Term, nil), []string{m.GetName()}, stopcheck.Options{}) {
		if reason.ID == stopcheck.LastPath && !reason.Temporary && !r.GetCancel() {
			out.Warnings = append(out.Warnings, "When the machine is removed: "+reason.String())
		}
	}
	m, err = a.s.findMachine(ctx, m.GetId(), "")
	out.Drain = m.GetDrain()
	return out, err
}
