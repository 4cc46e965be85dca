package metarpc

import (
	"context"
	"slices"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/health"
	"github.com/ashlar-storage/ashlar/metaserver/internal/stopcheck"
	"github.com/ashlar-storage/ashlar/metaserver/internal/upgrade"
)

// UpgradeObserver returns the function with which a rolling upgrade sees the cluster.
func (s *Server) UpgradeObserver(ctx context.Context, t *Term) func() *upgrade.Cluster {
	return func() *upgrade.Cluster {
		v := clusterview.New(t.Topology.View(), t.Catalog.ViewOf(), s.o.StartGrace).WithInventory(t.Inventory, s.o.Candidates)
		v = v.WithMaintenance(t.Maintenance, t.EtcdMembers)
		c := v.UpgradeCluster(clusterview.Metaserver{Level: t.Level, Candidates: s.o.Candidates(), EtcdMembers: t.EtcdMembers.View()}, t.Inventory.Machines())
		state := sync.OnceValue(func() *stopcheck.Cluster { return s.StopState(ctx, t) })
		c.Risks = func(m *upgrade.Machine, since time.Time) (out []upgrade.Risk) {
			if err := t.Maintenance.Claimable(m.ID); err != nil {
				out = append(out, upgrade.Risk{Text: err.Error() + ".", Temporary: true})
			}
			for _, r := range stopcheck.Check(state(), []string{m.Name}, stopcheck.Options{IgnorePaths: true, Since: since}) {
				out = append(out, upgrade.Risk{Text: r.Text, Remedy: r.Remedy, Inherent: r.Inherent, Temporary: r.Temporary})
			}
			return out
		}
		return c
	}
}

// observer is UpgradeObserver for a call.
func (s *Server) observer(ctx context.Context) func() *upgrade.Cluster {
	return s.UpgradeObserver(ctx, termOf(ctx).Term)
}

func (a *adminServer) UpgradeStatus(ctx context.Context, _ *metav1.UpgradeStatusRequest) (*metav1.UpgradeStatusReply, error) {
	t := termOf(ctx)
	observe := sync.OnceValue(a.s.observer(ctx))
	out := health.Upgrade(a.s.view(ctx), clusterview.Metaserver{Level: t.Level, Candidates: a.s.o.Candidates()})
	out.Progress = t.Upgrades.Progress(observe)
	if why, remedy := upgrade.Unfinished(t.Upgrades.Record(), observe()); why != "" {
		out.Obstacles = slices.Insert(out.Obstacles, 0, why)
		out.Next = remedy
	} else if next := upgrade.Available(observe()); next != "" {
		out.Next = next
	}
	return out, nil
}

func (a *adminServer) PlanUpgrade(ctx context.Context, _ *metav1.PlanUpgradeRequest) (*metav1.UpgradePlan, error) {
	return upgrade.Plan(termOf(ctx).Upgrades.Record(), a.s.observer(ctx)()), nil
}

func (a *adminServer) StartUpgrade(ctx context.Context, r *metav1.StartUpgradeRequest) (*metav1.UpgradeProgress, error) {
	return a.progressAfter(ctx, termOf(ctx).Upgrades.Start(ctx, a.s.observer(ctx), r))
}

func (a *adminServer) PauseUpgrade(ctx context.Context, _ *metav1.PauseUpgradeRequest) (*metav1.UpgradeProgress, error) {
	return a.progressAfter(ctx, termOf(ctx).Upgrades.Pause(ctx, a.s.observer(ctx)))
}

func (a *adminServer) ResumeUpgrade(ctx context.Context, _ *metav1.ResumeUpgradeRequest) (*metav1.UpgradeProgress, error) {
	return a.progressAfter(ctx, termOf(ctx).Upgrades.Resume(ctx, a.s.observer(ctx)))
}

func (a *adminServer) CancelUpgrade(ctx context.Context, _ *metav1.CancelUpgradeRequest) (*metav1.UpgradeProgress, error) {
	return a.progressAfter(ctx, termOf(ctx).Upgrades.Cancel(ctx, a.s.observer(ctx)))
}

// progressAfter returns the response to a command that has returned err.
func (a *adminServer) progressAfter(ctx context.Context, err error) (*metav1.UpgradeProgress, error) {
	if err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	return termOf(ctx).Upgrades.Progress(a.s.observer(ctx)), nil
}
