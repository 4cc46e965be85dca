package console

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// overviewRows limits the rows of each table on the overview page.
const overviewRows = 5

func first[T any](all []T) []T { return all[:min(len(all), overviewRows)] }

// overview shows in this order: health, capacity, load, and what stands out among machines, hosts, disks and volumes.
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
	ended, err := v.endedIncidents(ctx)
	if err != nil {
		return nil, err
	}
	repositories, err := v.repositories(ctx)
	if err != nil {
		return nil, err
	}
	noRepository := s.GetVolumes() > 0 && len(writable(repositories, "")) == 0
	tasks = slices.DeleteFunc(tasks, func(t adminapi.Progress) bool { return t.GetKind() == "move" }) // the steps of other tasks
	markLocal(hosts, s.GetGateways())
	fullest := disks(s, f)
	slow := slices.DeleteFunc(disks(s, f), disk.Down)
	slices.SortStableFunc(fullest, func(a, b disk) int { return cmp.Compare(b.share(), a.share()) })
	slices.SortStableFunc(slow, func(a, b disk) int { return cmp.Compare(slowness(b.Figures), slowness(a.Figures)) })
	slices.SortStableFunc(hosts, func(a, b *host) int {
		return cmp.Or(cmp.Compare(len(b.Stranded), len(a.Stranded)), cmp.Compare(len(a.Gateways), len(b.Gateways)),
			cmp.Compare(len(b.Unoptimized), len(a.Unoptimized)))
	})
	figures := summary(s, hosts)
	return data{
		"Status": s, "Incidents": incidents(s), "Sentence": healthSentence(s, figures), "Figures": figures, "Gauges": gauges(s),
		"Announced": countIf(s.GetGateways(), announced), "Machines": overviewMachines(s), "Charts": v.charts("cluster", 0),
		"Fullest": first(fullest), "Disks": first(slow), "Volumes": slowest(f.GetVolumes()), "Hosts": first(hosts),
		"Tasks": first(tasks), "History": ended, "NoRepository": noRepository,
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

// stalled reports whether operations are waiting and none completes.
func stalled(f *metav1.Figures) bool { return f.GetWaiting() > 0 && adminapi.IOPS(f) == 0 }

// slowness returns the p99 latency, or infinity for a stall.
func slowness(f *metav1.Figures) float64 {
	if stalled(f) {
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
