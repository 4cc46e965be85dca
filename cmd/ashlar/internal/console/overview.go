package console

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/adminapi"
	"github.com/ashlar-storage/ashlar/internal/apistate"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// overviewRows limits the rows of each table on the overview page.
const overviewRows = 5

func first[T any](all []T) []T { return all[:min(len(all), overviewRows)] }

// overview shows in this order: health, full disks, slow volumes and disks, attached hosts.
func overview(ctx context.Context, v *visit) (data, error) {
	s, err := v.status(ctx)
	if err != nil {
		return nil, err
	}
	f, err := v.admin.ShowFigures(ctx, &metav1.ShowFiguresRequest{})
	if err != nil {
		return nil, err
	}
	hosts, err := v.hosts(ctx, &metav1.ListSessionsRequest{})
	if err != nil {
		return nil, err
	}
	tasks, err := v.tasks(ctx)
	if err != nil {
		return nil, err
	}
	recent, err := v.recentEvents(ctx, "")
	if err != nil {
		return nil, err
	}
	markLocal(hosts, s.GetGateways())
	fullest, slow := disks(s, f), disks(s, f)
	slices.SortStableFunc(fullest, func(a, b disk) int { return cmp.Compare(b.share(), a.share()) })
	slices.SortStableFunc(slow, func(a, b disk) int { return cmp.Compare(slowness(b.Figures), slowness(a.Figures)) })
	slices.SortStableFunc(hosts, func(a, b *host) int {
		return cmp.Or(cmp.Compare(len(b.Stranded), len(a.Stranded)), cmp.Compare(len(a.Gateways), len(b.Gateways)))
	})
	return data{
		"ChunkserversUp": countIf(s.GetChunkservers(), serves), "GatewaysUp": countIf(s.GetGateways(), (*metav1.Gateway).GetUp),
		"Announced": countIf(s.GetGateways(), announced), "Machines": overviewMachines(s), "MachinesUp": countIf(s.GetMachines(), running),
		"Status": s, "Alarms": shownAlarms(s), "Charts": v.charts("cluster", 0), "Fullest": first(fullest), "Tasks": first(tasks),
		"Events": recent, "Volumes": slowest(f.GetVolumes()), "Disks": first(slow), "Hosts": first(hosts), "HostCount": len(hosts),
	}, nil
}

// overviewMachines returns the machines for the overview. If there are too many, those that are not up or have planned
// work come first.
func overviewMachines(s *metav1.ClusterStatusReply) []machine {
	const most = 24
	all := machines(s)
	if len(all) <= most {
		return all
	}
	up := func(m machine) bool { return m.GetState() == apistate.MachineUp && m.Work() == nil }
	return slices.Concat(slices.DeleteFunc(slices.Clone(all), up), slices.DeleteFunc(all, func(m machine) bool { return !up(m) }))[:most]
}

func running(m *metav1.Machine) bool {
	return m.GetState() == apistate.MachineUp || m.GetState() == apistate.MachineDegraded
}

// status returns the cluster status, which is fetched once per visit.
func (v *visit) status(ctx context.Context) (s *metav1.ClusterStatusReply, err error) {
	if v.health == nil {
		v.health, err = v.admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{})
	}
	return v.health, err
}

// shownAlarms returns the alarms, the critical ones first, without those that another one describes.
func shownAlarms(s *metav1.ClusterStatusReply) []*metav1.Alarm {
	own := slices.DeleteFunc(slices.Clone(s.GetAlarms()), func(a *metav1.Alarm) bool { return a.GetPartOf() != "" })
	return slices.Concat(slices.DeleteFunc(slices.Clone(own), func(a *metav1.Alarm) bool { return !critical(a) }), slices.DeleteFunc(own, critical))
}

// Verdict summarizes the cluster's health, or returns nil if the status has not been fetched.
func (v *visit) Verdict() *badge {
	if v.health == nil {
		return nil
	}
	b := &badge{Word: "Healthy"}
	// Metaservers of the first release send problems without alarms.
	if n := len(v.health.GetProblems()) - len(v.health.GetAlarms()) + len(shownAlarms(v.health)); n > 0 {
		b = &badge{countText(n, "problem"), string(alarm.Warning)}
	}
	if slices.ContainsFunc(v.health.GetAlarms(), critical) {
		b.Severity = string(alarm.Critical)
	}
	return b
}

func critical(a *metav1.Alarm) bool { return a.GetSeverity() == string(alarm.Critical) }

func serves(c *metav1.Chunkserver) bool {
	return c.GetState() != metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN || c.GetSilent()
}

func countIf[T any](all []T, f func(T) bool) (n int) {
	for _, e := range all {
		if f(e) {
			n++
		}
	}
	return n
}

// slowness returns the p99 latency, or infinity if operations are waiting and none completes.
func slowness(f *metav1.Figures) float64 {
	if f.GetWaiting() > 0 && adminapi.IOPS(f) == 0 {
		return math.Inf(1)
	}
	return float64(f.GetP99Us())
}

func slowest(all []*metav1.NamedFigures) []*metav1.NamedFigures {
	return first(slices.SortedStableFunc(slices.Values(all), func(a, b *metav1.NamedFigures) int {
		return cmp.Compare(slowness(b.GetFigures()), slowness(a.GetFigures()))
	}))
}

func (v *visit) tasks(ctx context.Context) (out []adminapi.Progress, err error) {
	r, err := v.admin.ListTasks(ctx, &metav1.ListTasksRequest{})
	for _, t := range r.GetTasks() {
		out = append(out, adminapi.NewProgress(t, time.Now()))
	}
	return out, err
}

func tasksPage(ctx context.Context, v *visit) (data, error) {
	tasks, err := v.tasks(ctx)
	return data{"Tasks": paged(v, tasks)}, err
}
