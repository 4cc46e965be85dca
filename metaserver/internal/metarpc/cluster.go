package metarpc

import (
	"context"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/health"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/level"
)

func (a *adminServer) ClusterStatus(ctx context.Context, _ *metav1.ClusterStatusRequest) (*metav1.ClusterStatusReply, error) {
	v := a.s.view(ctx)
	in := a.statusInput(ctx)
	out := health.Status(v, in)
	out.OkToStop = v.OkToStop(v.StopState(&in.Metaserver, termOf(ctx).lastSessions))
	return out, nil
}

// status returns the cluster status for the metaserver's own use, which needs no OkToStop.
func (a *adminServer) status(ctx context.Context) *metav1.ClusterStatusReply {
	return health.Status(a.s.view(ctx), a.statusInput(ctx))
}

func (a *adminServer) statusInput(ctx context.Context) *health.Input {
	t := termOf(ctx)
	in := &health.Input{
		Metaserver: clusterview.Metaserver{
			Version: a.s.o.Version, Level: t.Level, Candidates: a.s.o.Candidates(), Blocked: a.s.o.Blocked(ctx),
			EtcdMembers: t.EtcdMembers.View(), EtcdBuiltin: t.EtcdMembers.Builtin(), Forecasts: &t.forecasts,
		},
		ClusterID: t.Topology.Cluster(), Catalog: t.Catalog, DevDir: a.s.o.DevDir,
		EtcdProblem: t.EtcdProblem(), EtcdWriteTime: a.s.o.EtcdWriteTime(), ClearEtcd: a.s.o.ClearEtcd(),
		Address: a.s.o.Address, Lacks: a.s.names.Lacks, Scrubs: t.stats.lastScrubs(), Oversized: &t.oversized,
		Backups: t.VolumeBackups.Health(), Coverage: t.VolumeBackups.Coverage(), Orphans: t.VolumeBackups.Orphans(), LinkFaults: t.Inventory.LinkFaults(),
		Credentials: t.Credentials, SealKeys: t.SealKeys, Audit: t.Audit.Usage(), Channels: t.Notifier.List(),
	}
	in.Etcd, in.EtcdFull = a.s.o.Etcd()
	if t.Unreachable != nil {
		in.Unreachable = t.Unreachable()
	}
	if t.Upgrades.Record().Open() {
		in.Upgrade = t.Upgrades.Progress(a.s.observer(ctx))
	}
	return in
}

// Status returns the cluster status for the metrics, or nil outside a term.
func (s *Server) Status(ctx context.Context) *metav1.ClusterStatusReply {
	t := s.enter()
	if t == nil {
		return nil
	}
	defer t.calls.Done()
	return s.admin.status(context.WithValue(ctx, termKey{}, t))
}

// View returns the current view for the metrics, and whether they hide the names of volumes. It is nil outside a term.
func (s *Server) View(ctx context.Context) (v *clusterview.View, hideNames bool) {
	t := s.enter()
	if t == nil {
		return nil, false
	}
	defer t.calls.Done()
	return s.view(context.WithValue(ctx, termKey{}, t)), t.Topology.HidesMetricNames()
}

func (a *adminServer) ShowFigures(ctx context.Context, r *metav1.ShowFiguresRequest) (*metav1.ShowFiguresReply, error) {
	t := termOf(ctx)
	var volumes []*catalog.VolumeRecord
	name := r.GetVolume()
	if name != "" {
		v, err := t.Catalog.Volumes.Find(name)
		if err != nil {
			return nil, err
		}
		volumes = []*catalog.VolumeRecord{v}
		name = v.Name
	} else {
		volumes = t.Catalog.Volumes.List(nil)
	}
	if s := scopeOf(ctx); s != nil {
		volumes = slices.DeleteFunc(volumes, func(v *catalog.VolumeRecord) bool { return !s.Covers(v.Name) })
	}
	cluster := t.Topology.ViewOf()
	out, err := t.stats.show(cluster, volumes, t.shares.Limited(time.Now()), name)
	if err != nil || name != "" {
		return out, err
	}
	out.Hosts = t.sessions.hostFigures(cluster.Gateways, visibleTargets(ctx))
	for _, m := range t.Inventory.Machines() {
		if m.Load != nil {
			out.Machines = append(out.Machines, &metav1.MachineFigures{Id: m.ID, Name: m.Name, Load: m.Load})
		}
	}
	return out, nil
}

func (a *adminServer) ListTasks(ctx context.Context, _ *metav1.ListTasksRequest) (*metav1.ListTasksReply, error) {
	t := termOf(ctx)
	out := health.Tasks(a.s.view(ctx), t.stats.lastScrubs())
	out.Tasks = append(out.Tasks, t.Jobs.Tasks()...)
	return out, nil
}

// FinishUpgrade raises the feature level and ends the term. The caller retries, and the next term responds at the new
// level.
func (a *adminServer) FinishUpgrade(ctx context.Context, _ *metav1.FinishUpgradeRequest) (*metav1.UpgradeStatusReply, error) {
	// The retry after the raise arrives at the start of a term, when all daemons would be listed as down.
	if err := a.s.awaitReports(ctx, a.s.o.Identity.Now(), func() bool { return !a.s.view(ctx).Young() }); err != nil {
		return nil, err
	}
	r, err := a.UpgradeStatus(ctx, nil)
	switch {
	case len(r.GetObstacles()) > 0:
		return nil, apierr.New(apierr.Precondition, "the upgrade cannot be finished yet. %s\n%s", strings.Join(r.GetObstacles(), " "), r.GetNext())
	case err != nil || termOf(ctx).Level >= level.Newest:
		return r, err
	}

	t := termOf(ctx)
	if err := t.Upgrades.RaiseLevel(ctx, a.s.observer(ctx), t.RaiseLevel); err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	a.s.o.Log.Info("feature level raised", zap.Uint32("level", uint32(level.Newest)))
	t.End()
	return nil, metastore.ErrFenced
}
