package console

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// machine is a machine on a page.
type machine struct {
	*metav1.Machine
	// upgrade is the machine's state in the upgrade in progress, or empty.
	upgrade string
	// DownPortals are the portals of its gateways that have no link.
	DownPortals []*metav1.DownPortal
}

// stateSeverities has the severity of each state of a machine or daemon, except up.
var stateSeverities = map[string]string{
	apistate.MachineDown:     "critical", // and DaemonDown
	apistate.MachineDegraded: "warning",
	apistate.MachineLeaving:  "warning",
	apistate.MachineIdle:     "idle",
	apistate.MachineUnknown:  "idle", // and DaemonUnknown
	apistate.DaemonFailed:    "critical",
	apistate.DaemonStarting:  "warning",
	apistate.ProcessStopped:  "idle",
}

// Badge returns the machine's state. A machine in maintenance is expected to be down.
func (m machine) Badge() badge {
	if m.GetState() == apistate.MachineDown && m.GetMaintenance() != nil {
		return badge{"down", "warning"}
	}
	return badge{m.GetState(), stateSeverities[m.GetState()]}
}

// URL returns the address of the machine's page.
func (m machine) URL() string { return machineAddress(m.GetName()) }

func machineAddress(name string) string { return address("/machine", "name", name) }

// Summary returns the machine's state and the number of its disks.
func (m machine) Summary() string {
	if len(m.GetDisks()) == 0 {
		return m.GetState()
	}
	return m.GetState() + ", " + strings.Replace(format.Counted(len(m.GetDisks()), "disk"), " ", "\u00a0", 1)
}

// usage is the space of some disks, with the field names of a chunkserver.
type usage struct {
	Used, Capacity uint64
	UsageUnknown   bool
}

// Space returns the used and the total bytes of the machine's disks, without those that were replaced.
func (m machine) Space() (out usage) {
	for _, d := range m.GetDisks() {
		if d.GetState() != apistate.DiskReplaced {
			out.Used += d.GetUsed()
			out.Capacity += d.GetCapacity()
			out.UsageUnknown = out.UsageUnknown || d.GetUsageUnknown()
		}
	}
	return out
}

// HasSealKey reports whether the machine was given the seal key.
func (m machine) HasSealKey() bool { return slices.Contains(m.GetRoles(), string(trust.Metaserver)) }

// HasChunkserver reports whether the machine has the role that disks need.
func (m machine) HasChunkserver() bool {
	return slices.Contains(m.GetRoles(), string(trust.Chunkserver))
}

// Expired reports whether the machine's certificate has expired.
func (m machine) Expired() bool { return time.Now().UnixMilli() > m.GetExpiresUnixMs() }

// Troubled returns the names of the daemons that do not work, unless the whole machine is down.
func (m machine) Troubled() (out []string) {
	for _, d := range m.GetKnownDaemons() {
		if m.GetState() == apistate.MachineDegraded && (daemon{MachineDaemon: d}).Badge().Severity != "" {
			out = append(out, daemon{MachineDaemon: d}.Title())
		}
	}
	return out
}

func (m machine) hasDisk(id uint64) bool {
	return slices.ContainsFunc(m.GetDisks(), func(d *metav1.MachineDisk) bool { return d.GetChunkserver() == id })
}

func (m machine) runs(role, name string) bool {
	return slices.ContainsFunc(m.GetKnownDaemons(), func(d *metav1.MachineDaemon) bool { return d.GetRole() == role && d.GetName() == name })
}

func machines(s *metav1.ClusterStatusReply) (out []machine) {
	steps := map[string]string{}
	for _, m := range s.GetUpgrade().GetMachines() {
		steps[m.GetName()] = m.GetState()
	}
	for _, m := range s.GetMachines() {
		row := machine{Machine: m, upgrade: steps[m.GetName()]}
		for _, g := range s.GetGateways() {
			if len(g.GetDownPortals()) > 0 && g.GetUp() && row.runs("gateway", g.GetName()) {
				row.DownPortals = append(row.DownPortals, g.GetDownPortals()...)
			}
		}
		out = append(out, row)
	}
	slices.SortStableFunc(out, func(a, b machine) int { return strings.Compare(a.GetName(), b.GetName()) })
	return out
}

// findMachine returns the first machine that matches, or nil.
func findMachine(s *metav1.ClusterStatusReply, matches func(machine) bool) *machine {
	for _, m := range machines(s) {
		if matches(m) {
			return &m
		}
	}
	return nil
}

// daemon is a daemon of a machine in a table.
type daemon struct {
	*metav1.MachineDaemon
	// URL is the address of the daemon's page, or empty. Detail is its part in the cluster.
	URL, Detail string
	// DownPortals are the portals of a gateway that have no link.
	DownPortals []*metav1.DownPortal
}

// Title returns the name of the daemon.
func (d daemon) Title() string {
	if d.GetChunkserver() != 0 {
		return d.GetRole() + " " + text(d.GetChunkserver())
	}
	return titled(d.GetRole(), d.GetName())
}

// Badge returns the daemon's state.
func (d daemon) Badge() badge {
	if d.GetFailing() && d.GetState() == apistate.DaemonUp {
		return badge{"unstable", "warning"}
	}
	if len(d.DownPortals) > 0 && d.GetState() == apistate.DaemonUp {
		return badge{"no link", "critical"}
	}
	return badge{d.GetState(), stateSeverities[d.GetState()]}
}

// daemons returns the daemons of a machine, with what the status says about each.
func (m machine) daemons(s *metav1.ClusterStatusReply) (out []daemon) {
	for _, known := range m.GetKnownDaemons() {
		d := daemon{MachineDaemon: known}
		switch up := d.GetState() == apistate.DaemonUp; {
		case d.GetChunkserver() != 0:
			d.URL = diskAddress(d.GetChunkserver())
		case d.GetRole() == "gateway":
			if at := slices.IndexFunc(s.GetGateways(), func(g *metav1.Gateway) bool { return g.GetName() == d.GetName() }); at >= 0 {
				g := s.GetGateways()[at]
				d.URL = gatewayAddress(g.GetId())
				d.DownPortals = g.GetDownPortals()
				if g.GetUp() {
					d.Detail = format.Counted(g.GetSessions(), "session")
				}
			}
		case d.GetRole() == "metaserver" && d.GetActive():
			d.Detail = "active"
		case d.GetRole() == "metaserver" && up:
			d.Detail = "standby"
		case d.GetRole() == "etcd":
			d.Detail = m.etcdMember(s)
		}
		out = append(out, d)
	}
	if slices.ContainsFunc(out, func(d daemon) bool { return d.GetRole() == "worker" }) { // a supervisor reports it
		return out
	}
	for _, w := range s.GetWorkers() {
		if w.GetMachine() != m.GetName() {
			continue
		}
		d := &metav1.MachineDaemon{Role: "worker", Name: w.GetName(), Address: w.GetAddress(), State: apistate.DaemonDown}
		if w.GetUp() {
			d.State = apistate.DaemonUp
		}
		out = append(out, daemon{MachineDaemon: d, URL: "/backups#workers"})
	}
	return out
}

// etcdMember returns the part that the machine has in the built-in etcd, or "" if the cluster uses another one.
func (m machine) etcdMember(s *metav1.ClusterStatusReply) (part string) {
	for _, e := range s.GetEtcd() {
		switch {
		case e.GetMachineName() == m.GetName() && e.GetLearner():
			return "member without a vote (learner)"
		case e.GetMachineName() == m.GetName():
			return "voting member"
		case e.GetMachineName() != "":
			part = "spare, not a member"
		}
	}
	return part
}

func machinesPage(ctx context.Context, v *visit) (data, error) {
	s, err := v.status(ctx)
	if v.Token != "" { // it cannot be shown later
		err = nil
	}
	all := machines(s)
	alone := slices.DeleteFunc(disks(s, nil), func(d disk) bool {
		return slices.ContainsFunc(all, func(m machine) bool { return m.hasDisk(d.GetId()) })
	})
	return data{"Machines": paged(v, all), "Status": s, "Access": s.GetAccess(), "Alone": len(alone), "Roles": trust.AllRoles}, err
}

// Checked reports whether the box of a form field with this value was checked.
func (v *visit) Checked(name string, value any) bool {
	return slices.Contains(v.r.PostForm[name], text(value))
}

// inviteMachine shows the token in the response itself, like issueToken.
func inviteMachine(ctx context.Context, v *visit) (string, error) {
	if len(v.r.PostForm["role"]) == 0 {
		return "", errors.New("choose at least one role")
	}
	r, err := v.trust.InviteMachine(ctx, &metav1.InviteMachineRequest{Roles: v.r.PostForm["role"]})
	v.Token = r.GetInvitation()
	return "", err
}

func (v *visit) machine(ctx context.Context) (*machine, error) {
	s, err := v.status(ctx)
	if err != nil {
		return nil, err
	}
	if m := findMachine(s, func(m machine) bool { return m.GetName() == v.Field("name") }); m != nil {
		return m, nil
	}
	return nil, status.Error(codes.NotFound, "the cluster has no machine with this name")
}

func machinePage(ctx context.Context, v *visit) (data, error) {
	m, err := v.machine(ctx)
	if err != nil {
		return nil, err
	}
	if v.Field("step") != "" {
		return machineStep(ctx, v, m)
	}
	f, err := v.admin.ShowFigures(ctx, &metav1.ShowFiguresRequest{})
	if err != nil {
		return nil, err
	}
	all, err := v.listDisks(ctx, f)
	if err != nil {
		return nil, err
	}
	recent, err := v.recentEvents(ctx, m.GetName())
	if err != nil {
		return nil, err
	}
	plan, err := v.admin.PlanUpgrade(ctx, &metav1.PlanUpgradeRequest{})
	var versions *metav1.UpgradeMachine // nil without a supervisor
	if at := slices.IndexFunc(plan.GetMachines(), func(u *metav1.UpgradeMachine) bool { return u.GetName() == m.GetName() }); at >= 0 {
		versions = plan.GetMachines()[at]
	}
	own := slices.DeleteFunc(all, func(d disk) bool { return !m.hasDisk(d.GetId()) })
	trouble := incidentsWith(v.health, func(a *metav1.Alarm) bool { return a.GetMachine() == m.GetName() || m.hasDisk(a.GetChunkserver()) })
	return data{
		"Machine": m, "Daemons": m.daemons(v.health), "Disks": own, "Devices": v.devices(m.GetName()),
		"Incidents": trouble, "Events": recent, "Versions": versions, "Stop": v.checkStop(ctx, m), "Charts": v.loadCharts(m.GetId()),
	}, err
}

// leavingMachine is the subject of a machine's removal.
type leavingMachine struct {
	*machine
	// Here is set if this console runs on the machine. Elsewhere is then the address of another console, or empty.
	Here      bool
	Elsewhere string
	// Hosts would lose their last path, and Pools could not replace the replicas.
	Hosts []*host
	Pools []string
}

// dependentHosts returns the hosts that reach some target only through the machine's gateways.
func (m machine) dependentHosts(r *metav1.ListSessionsReply) []*host {
	others := slices.DeleteFunc(slices.Clone(r.GetSessions()), func(s *metav1.Session) bool { return m.runs("gateway", s.GetGateway()) })
	left := map[string]int{}
	for _, h := range hostsOf(&metav1.ListSessionsReply{Sessions: others}) {
		left[h.Name] = len(h.Targets)
	}
	return slices.DeleteFunc(hostsOf(r), func(h *host) bool { return len(h.Targets) == left[h.Name] })
}

// dependentPools returns the pools that have replicas on the machine, and too few zones without it.
func (m machine) dependentPools(s *metav1.ClusterStatusReply) (out []string) {
	for _, u := range s.GetUsable() {
		var replicas uint32
		var zones []string
		for _, c := range s.GetChunkservers() {
			switch {
			case c.GetPool() != u.GetPool():
			case m.hasDisk(c.GetId()):
				replicas += c.GetCopysets()
			case works(c):
				addOnce(&zones, c.GetZone())
			}
		}
		if replicas > 0 && len(zones) < int(u.GetReplicas()) {
			out = append(out, u.GetPool())
		}
	}
	return out
}

func (v *visit) machineRemoval(ctx context.Context) (*removal, error) {
	m, err := v.machine(ctx)
	if err != nil {
		return nil, err
	}
	subject := leavingMachine{machine: m, Here: m.GetId() == v.c.o.Identity.Machine().ID && m.GetSupervised()}
	for _, other := range machines(v.health) {
		if other.GetId() != m.GetId() && other.GetState() == apistate.MachineUp {
			subject.Elsewhere = cmp.Or(subject.Elsewhere, other.GetConsoleUrl())
		}
	}
	sessions, err := v.admin.ListSessions(ctx, &metav1.ListSessionsRequest{})
	if err != nil {
		return nil, err
	}
	subject.Hosts = m.dependentHosts(sessions)
	subject.Pools = m.dependentPools(v.health)
	return &removal{subject, "Remove machine " + m.GetName(), m.GetName(), m.URL(), func(ctx context.Context) (string, error) {
		keep := v.Field("keep-data") != ""
		r, err := v.trust.RemoveMachine(ctx, &metav1.RemoveMachineRequest{Name: m.GetId(), Confirmed: v.confirmed(), Erase: !keep, KeepData: keep})
		if ids := r.GetErasing(); len(ids) > 0 {
			return address("/disk-removal", "id", ids[0], "done", "machine-erasing"), nil
		}
		return "/machines?done=machine-removed", err
	}}, nil
}
