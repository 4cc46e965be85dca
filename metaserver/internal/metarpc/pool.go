package metarpc

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/health"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// heardWait bounds the wait for the first heartbeats of a term, and heardPoll is its interval.
const heardWait, heardPoll = 1500 * time.Millisecond, 50 * time.Millisecond

// pools returns the pools. Early in a term, as after the feature level was raised, it first waits briefly for the disks
// to report their space.
func (s *Server) pools(ctx context.Context) []*metav1.Pool {
	brief, cancel := context.WithTimeout(ctx, heardWait)
	defer cancel()
	_ = wait.Until(brief, heardPoll, func() (bool, error) { return termOf(ctx).Topology.Heard(), nil })
	return health.Pools(s.view(ctx))
}

func (a *adminServer) ListPools(ctx context.Context, _ *metav1.ListPoolsRequest) (*metav1.ListPoolsReply, error) {
	return &metav1.ListPoolsReply{Pools: a.s.pools(ctx)}, nil
}

func (a *adminServer) ShowPool(ctx context.Context, r *metav1.ShowPoolRequest) (*metav1.Pool, error) {
	for _, p := range a.s.pools(ctx) {
		if p.GetName() == r.GetName() {
			return p, nil
		}
	}
	return nil, topology.NoPool(r.GetName())
}

func (a *adminServer) CreatePool(ctx context.Context, r *metav1.CreatePoolRequest) (*metav1.Pool, error) {
	q := topology.PoolChange{Name: r.GetName(), OvercommitMax: new(r.GetOvercommitMax()), Create: true}
	if r.GetReplicas() != 0 {
		q.Replicas = new(int(r.GetReplicas()))
	}
	if err := a.checkZones(ctx, r.GetName(), r.GetReplicas(), r.Confirmed); err != nil {
		return nil, err
	}
	return a.changePool(ctx, q)
}

func (a *adminServer) SetPool(ctx context.Context, r *metav1.SetPoolRequest) (*metav1.Pool, error) {
	q := topology.PoolChange{
		Name: r.GetName(), OvercommitMax: r.OvercommitMax, BackupShare: r.BackupSharePercent, Force: r.GetForce(), AcceptOneCopy: r.GetAcceptOneCopy(),
		ReserveVolumes: r.ReserveVolumes,
	}
	if r.GetReserveVolumes() && termOf(ctx).Level < level.ReservedSpace {
		return nil, catalog.ErrReserveLevel
	}
	if r.Replicas != nil {
		q.Replicas = new(int(r.GetReplicas()))
	}
	if err := a.checkZones(ctx, r.GetName(), r.GetReplicas(), r.Confirmed); err != nil {
		return nil, err
	}
	return a.changePool(ctx, q)
}

func (a *adminServer) changePool(ctx context.Context, q topology.PoolChange) (*metav1.Pool, error) {
	pools := termOf(ctx).Topology.Pools
	if p, _ := pools.Get(q.Name); q.Replicas != nil && *q.Replicas == 2 && p.Replicas != 2 {
		if err := a.s.checkEtcdForTwo(ctx); err != nil {
			return nil, err
		}
	}
	if err := pools.Change(ctx, q); err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	p, err := a.ShowPool(ctx, &metav1.ShowPoolRequest{Name: q.Name})
	if err != nil {
		return nil, status.Errorf(codes.Aborted, "the call succeeded, but pool %q has been deleted since: see ashlar pool list", q.Name)
	}
	return p, nil
}

// checkEtcdForTwo returns an error unless etcd survives the loss of any zone. Without etcd, no replica can take over.
func (s *Server) checkEtcdForTwo(ctx context.Context) error {
	const why = "a replica continues alone only after the metadata has recorded that"
	members := termOf(ctx).EtcdMembers
	switch {
	case members.Builtin():
		if e := members.AwaitExposure(ctx); e.Cause != "" {
			return apierr.New(apierr.Precondition, "two replicas need etcd with voters in three zones, because %s. But %s. %s", why, e.Cause, e.Remedy.Plain())
		}
	case !s.o.IndependentEtcd:
		return apierr.New(apierr.Precondition, "two replicas need the built-in etcd, because %s, and the zones of another etcd are not known. "+
			"Keep three replicas, or use a cluster that ashlar setup has created", why)
	}
	return nil
}

func (a *adminServer) DeletePool(ctx context.Context, r *metav1.DeletePoolRequest) (*metav1.DeletePoolReply, error) {
	t := termOf(ctx)
	name := r.GetName()
	// Most of Delete's transactions do not carry the call's name, so a late retry must not reach them.
	if c, _ := ctx.Value(namedCallKey{}).(namedCall); t.Applied(c.Request) {
		return &metav1.DeletePoolReply{}, nil
	}
	err := t.Catalog.Volumes.WhileEmpty(ctx, name, func() error { return t.Topology.Pools.Delete(ctx, name, r.GetForce()) })
	if err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	return &metav1.DeletePoolReply{}, nil
}
