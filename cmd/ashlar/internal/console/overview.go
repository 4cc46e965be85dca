package console

import (
	"cmp"
	"context"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/top"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// few bounds the rows of a table on the first page.
const few = 5

func first[T any](all []T) []T { return all[:min(len(all), few)] }

// overview shows in this order: health, full disks, slow volumes and disks, attached hosts.
func overview(ctx context.Context, v *visit) (data, error) {
	s, err := v.admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{})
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
	critical := func(a *metav1.Alarm) bool { return a.GetSeverity() == string(alarm.Critical) }
	alarms := slices.Concat(slices.DeleteFunc(slices.Clone(s.GetAlarms()), func(a *metav1.Alarm) bool { return !critical(a) }),
		slices.DeleteFunc(slices.Clone(s.GetAlarms()), critical))
	disks := v.disks(s, f)
	slices.SortStableFunc(disks, func(a, b disk) int { return cmp.Compare(b.share(), a.share()) })
	slices.SortStableFunc(hosts, func(a, b *host) int { return cmp.Compare(len(a.Gateways), len(b.Gateways)) })
	return data{
		"Status": s, "Alarms": alarms, "Charts": v.charts("cluster", 0), "Fullest": first(disks), "Tasks": first(tasks),
		"Volumes": slowest(f.GetVolumes()), "Disks": slowest(f.GetDisks()), "Hosts": first(hosts), "HostCount": len(hosts),
	}, nil
}

// slowest returns the rows with the highest p99. Rows whose operations all wait come first.
func slowest(all []*metav1.NamedFigures) []*metav1.NamedFigures {
	took := func(n *metav1.NamedFigures) uint64 {
		if f := n.GetFigures(); f.GetWaiting() > 0 && top.IOPS(f) == 0 {
			return 1 << 63
		}
		return n.GetFigures().GetP99Us()
	}
	return first(slices.SortedStableFunc(slices.Values(all), func(a, b *metav1.NamedFigures) int { return cmp.Compare(took(b), took(a)) }))
}

func (v *visit) tasks(ctx context.Context) (out []top.Progress, err error) {
	r, err := v.admin.ListTasks(ctx, &metav1.ListTasksRequest{})
	for _, t := range r.GetTasks() {
		out = append(out, top.NewProgress(t, time.Now()))
	}
	return out, err
}

func work(ctx context.Context, v *visit) (data, error) {
	tasks, err := v.tasks(ctx)
	return data{"Tasks": paged(v, tasks)}, err
}
