package console

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/adminapi"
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
	alarms := slices.Concat(slices.DeleteFunc(slices.Clone(s.GetAlarms()), func(a *metav1.Alarm) bool { return !critical(a) }),
		slices.DeleteFunc(slices.Clone(s.GetAlarms()), critical))
	disks := v.disks(s, f)
	slices.SortStableFunc(disks, func(a, b disk) int { return cmp.Compare(b.share(), a.share()) })
	slices.SortStableFunc(hosts, func(a, b *host) int { return cmp.Compare(len(a.Gateways), len(b.Gateways)) })
	return data{
		"ChunkserversUp": countIf(s.GetChunkservers(), serves), "GatewaysUp": countIf(s.GetGateways(), (*metav1.Gateway).GetUp),
		"Status": s, "Alarms": alarms, "Charts": v.charts("cluster", 0), "Fullest": first(disks), "Tasks": first(tasks),
		"Volumes": slowest(f.GetVolumes()), "Disks": slowest(f.GetDisks()), "Hosts": first(hosts), "HostCount": len(hosts),
	}, nil
}

// status returns the cluster status, which is fetched once per visit.
func (v *visit) status(ctx context.Context) (s *metav1.ClusterStatusReply, err error) {
	if v.health == nil {
		v.health, err = v.admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{})
	}
	return v.health, err
}

// Verdict summarizes the cluster's health, or returns nil if the status has not been fetched.
func (v *visit) Verdict() *badge {
	if v.health == nil {
		return nil
	}
	b := &badge{Word: "Healthy"}
	if n := len(v.health.GetProblems()); n == 1 {
		b = &badge{"1 problem", string(alarm.Warning)}
	} else if n > 1 {
		b = &badge{text(n) + " problems", string(alarm.Warning)}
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
