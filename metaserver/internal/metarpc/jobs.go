package metarpc

import (
	"context"
	"time"

	"google.golang.org/grpc/metadata"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// cancelWait is how long CancelJob waits for the job to end.
const cancelWait = 2 * time.Second

// withQuestions returns a context in which questions to workers outlast one attempt of a call. Call end when the attempt
// is over.
func (t *activeTerm) withQuestions(ctx context.Context, method string) (in context.Context, end func()) {
	names := metadata.ValueFromIncomingContext(ctx, requestKey)
	if t.Jobs == nil || len(names) == 0 || names[0] == "" {
		return ctx, func() {}
	}
	call := method + " " + names[0]
	return jobs.WithCall(ctx, call), func() {
		if ctx.Err() == nil {
			t.Jobs.EndCall(call)
		}
	}
}

// ReportWorker implements metav1.NodeServer.
func (n *nodeServer) ReportWorker(ctx context.Context, r *metav1.ReportWorkerRequest) (*metav1.ReportWorkerReply, error) {
	lost, err := termOf(ctx).Jobs.Workers.Report(r, trust.CallerOf(ctx).Name)
	return &metav1.ReportWorkerReply{Lost: lost}, err
}

// ClaimWork implements metav1.NodeServer.
func (n *nodeServer) ClaimWork(ctx context.Context, r *metav1.ClaimWorkRequest) (*metav1.ClaimWorkReply, error) {
	a, err := termOf(ctx).Jobs.ClaimWork(ctx, r, trust.CallerOf(ctx).Name)
	return &metav1.ClaimWorkReply{Assignment: a}, err
}

// FinishClaim implements metav1.NodeServer.
func (n *nodeServer) FinishClaim(ctx context.Context, r *metav1.FinishClaimRequest) (*metav1.FinishClaimReply, error) {
	return &metav1.FinishClaimReply{}, termOf(ctx).Jobs.FinishClaim(ctx, r)
}

// ShowRoutes implements metav1.NodeServer. It omits the copysets that do not exist.
func (n *nodeServer) ShowRoutes(ctx context.Context, r *metav1.ShowRoutesRequest) (*metav1.ShowRoutesReply, error) {
	return Routes(termOf(ctx).Topology, r), nil
}

// Routes returns the replicas of copysets, and their addresses.
func Routes(t *topology.Topology, r *metav1.ShowRoutesRequest) *metav1.ShowRoutesReply {
	cluster := t.Cluster()
	addresses := t.Chunkservers.Addresses()
	out := &metav1.ShowRoutesReply{ClusterId: cluster[:], Addresses: map[uint64]string{}}
	out.LostChunkservers = layout.Numbers(t.Salvages.Lost())
	wanted := map[uint64]bool{}
	for _, id := range r.GetCopysets() {
		wanted[id] = true
	}
	for _, c := range t.Copysets.Members() {
		if !wanted[uint64(c.ID)] {
			continue
		}
		route := &metav1.CopysetRoute{Copyset: uint64(c.ID), Readers: t.Readers(c.ID), BackupSharePercent: t.Pools.BackupShare(c.Pool)}
		for _, p := range c.Peers {
			if address, ok := addresses[p.Chunkserver]; ok {
				out.Addresses[uint64(p.Chunkserver)] = address
			}
			if p.Role == placement.Voter {
				route.Voters = append(route.Voters, uint64(p.Chunkserver))
			}
		}
		out.Copysets = append(out.Copysets, route)
	}
	return out
}

// AddRepository implements metav1.AdminServer.
func (a *adminServer) AddRepository(ctx context.Context, r *metav1.AddRepositoryRequest) (*metav1.Repository, error) {
	t := termOf(ctx)
	out, err := t.Jobs.Repositories.Add(ctx, r, requestOf(ctx))
	if err == nil {
		t.recordRepository(out.GetName(), "added")
	}
	return out, err
}

// UpdateRepository implements metav1.AdminServer.
func (a *adminServer) UpdateRepository(ctx context.Context, r *metav1.UpdateRepositoryRequest) (*metav1.Repository, error) {
	t := termOf(ctx)
	out, err := t.Jobs.Repositories.Update(ctx, r)
	if err == nil {
		t.recordRepository(out.GetName(), "updated")
	} else if !alreadyApplied(ctx, err) {
		return nil, err
	}
	if r.GetClaim() {
		if err := t.VolumeBackups.Rescan(ctx, r.GetName()); err != nil {
			return nil, err
		}
	}
	if r.GetAcceptDamage() {
		if err := t.VolumeBackups.AcceptDamage(metastore.Bookkeeping(ctx), r.GetName()); err != nil {
			return nil, err
		}
	}
	for _, m := range t.Jobs.Repositories.Messages() {
		if m.GetName() == r.GetName() {
			m.Warnings = out.GetWarnings()
			return m, nil
		}
	}
	return out, err
}

// RemoveRepository implements metav1.AdminServer.
func (a *adminServer) RemoveRepository(ctx context.Context, r *metav1.RemoveRepositoryRequest) (*metav1.RemoveRepositoryReply, error) {
	t := termOf(ctx)
	switch err := t.Jobs.Repositories.Remove(ctx, r.GetName()); {
	case err == nil:
		t.recordRepository(r.GetName(), "removed")
	case !alreadyApplied(ctx, err):
		return nil, err
	}
	return &metav1.RemoveRepositoryReply{}, nil
}

func (t *activeTerm) recordRepository(name, action string) {
	t.Events.Record(events.Event{Kind: events.Backup, Action: action, Subject: "repository " + name, Text: "Repository " + name + " was " + action + "."})
}

// ListRepositories implements metav1.AdminServer.
func (a *adminServer) ListRepositories(ctx context.Context, _ *metav1.ListRepositoriesRequest) (*metav1.ListRepositoriesReply, error) {
	return &metav1.ListRepositoriesReply{Repositories: termOf(ctx).Jobs.Repositories.Messages()}, nil
}

// ListWorkers implements metav1.AdminServer.
func (a *adminServer) ListWorkers(ctx context.Context, _ *metav1.ListWorkersRequest) (*metav1.ListWorkersReply, error) {
	return &metav1.ListWorkersReply{Workers: termOf(ctx).Jobs.Workers.List()}, nil
}

// ListJobs implements metav1.AdminServer.
func (a *adminServer) ListJobs(ctx context.Context, r *metav1.ListJobsRequest) (*metav1.ListJobsReply, error) {
	return &metav1.ListJobsReply{Jobs: termOf(ctx).Jobs.List(r.GetEnded())}, nil
}

// ShowJob implements metav1.AdminServer.
func (a *adminServer) ShowJob(ctx context.Context, r *metav1.ShowJobRequest) (*metav1.Job, error) {
	return termOf(ctx).Jobs.Show(r.GetId())
}

// CancelJob implements metav1.AdminServer.
func (a *adminServer) CancelJob(ctx context.Context, r *metav1.CancelJobRequest) (*metav1.Job, error) {
	e := termOf(ctx).Jobs
	if err := e.CancelJob(ctx, r.GetId()); err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	bounded, cancel := context.WithTimeout(ctx, cancelWait)
	defer cancel()
	e.AwaitClosed(bounded, r.GetId())
	return e.Show(r.GetId())
}
