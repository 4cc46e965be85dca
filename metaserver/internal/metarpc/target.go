package metarpc

import (
	"context"
	"maps"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// targetMessage converts a target to its API message.
func (a *adminServer) targetMessage(ctx context.Context, t *catalog.TargetRecord) *metav1.Target {
	var ids []layout.VolumeID
	for _, l := range t.LUNs {
		ids = append(ids, l.Volume)
	}
	return a.s.viewOf(ctx, ids...).Target(t)
}

// changeTarget applies f to the target iqn, waits for the gateways, and returns the stored target.
func (a *adminServer) changeTarget(ctx context.Context, iqn string, f func(*catalog.Catalog) (*catalog.TargetRecord, error)) (*metav1.Target, error) {
	var t *catalog.TargetRecord
	pending, err := confirmed(ctx, func(cat *catalog.Catalog) (err error) {
		t, err = f(cat)
		return err
	})
	if err != nil {
		return nil, err
	}
	var out *metav1.Target
	if t != nil {
		out = a.targetMessage(ctx, t)
	} else if out, err = a.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: iqn}); err != nil {
		return nil, err // an earlier attempt made the change
	}
	out.PendingGateways = pending
	return out, nil
}

// revokeAccess is like changeTarget, for changes that revoke access. The response also lists the copysets that f
// returns, which the revocation has not reached yet.
func (a *adminServer) revokeAccess(
	ctx context.Context, iqn string, f func(*catalog.Catalog) (*catalog.TargetRecord, []layout.CopysetID, error),
) (*metav1.Target, error) {
	var untold []layout.CopysetID
	out, err := a.changeTarget(ctx, iqn, func(cat *catalog.Catalog) (t *catalog.TargetRecord, err error) {
		if t, untold, err = f(cat); alreadyApplied(ctx, err) {
			untold, err = pendingCopysets(ctx)
		}
		return t, err
	})
	if err != nil {
		return nil, err
	}
	termOf(ctx).Inventory.Holders.Prune(out.GetIqn())
	out.PendingCopysets = layout.Numbers(untold)
	return out, nil
}

func (a *adminServer) CreateTarget(ctx context.Context, r *metav1.CreateTargetRequest) (*metav1.Target, error) {
	return a.changeTarget(ctx, r.GetIqn(), func(cat *catalog.Catalog) (*catalog.TargetRecord, error) {
		return cat.Targets.Create(ctx, r.GetIqn(), requestOf(ctx))
	})
}

func (a *adminServer) ListTargets(ctx context.Context, r *metav1.ListTargetsRequest) (*metav1.ListTargetsReply, error) {
	convert := func(targets []*catalog.TargetRecord) []*metav1.Target {
		ids := map[layout.VolumeID]bool{}
		for _, t := range targets {
			for _, l := range t.LUNs {
				ids[l.Volume] = true
			}
		}
		return each(a.s.viewOf(ctx, slices.Collect(maps.Keys(ids))...).Target)(targets)
	}
	key := func(t *catalog.TargetRecord) string { return t.IQN }
	targets, next, err := page(r, termOf(ctx).Catalog.Targets.List(scopeOf(ctx)), key, convert)
	return &metav1.ListTargetsReply{Targets: targets, Next: next, After: r.GetAfter()}, err
}

func (a *adminServer) ShowTarget(ctx context.Context, r *metav1.ShowTargetRequest) (*metav1.Target, error) {
	iqn, err := resolveTarget(ctx, r.GetIqn())
	if err != nil {
		return nil, err
	}
	t := termOf(ctx).Catalog.Targets.Find(iqn)
	if t == nil {
		return nil, catalog.NoTarget(iqn)
	}
	return a.targetMessage(ctx, t), nil
}

func (a *adminServer) DeleteTarget(ctx context.Context, r *metav1.DeleteTargetRequest) (*metav1.DeleteTargetReply, error) {
	pending, err := confirmed(ctx, func(cat *catalog.Catalog) error { return cat.Targets.Delete(ctx, r.GetIqn()) })
	return &metav1.DeleteTargetReply{PendingGateways: pending}, err
}

func (a *adminServer) MapLUN(ctx context.Context, r *metav1.MapLUNRequest) (*metav1.Target, error) {
	return a.changeTarget(ctx, r.GetIqn(), func(cat *catalog.Catalog) (*catalog.TargetRecord, error) {
		return cat.Targets.MapLUN(ctx, r.GetIqn(), r.GetLun(), r.GetVolume(), catalog.MapOptions{
			ReadOnly: r.GetReadOnly(), Consent: catalog.Consent{Reuse: r.GetForce(), Shared: r.GetShared()},
		})
	})
}

func (a *adminServer) UnmapLUN(ctx context.Context, r *metav1.UnmapLUNRequest) (*metav1.Target, error) {
	if err := a.checkUnmap(ctx, r); err != nil {
		return nil, err
	}
	return a.revokeAccess(ctx, r.GetIqn(), func(cat *catalog.Catalog) (*catalog.TargetRecord, []layout.CopysetID, error) {
		return cat.Targets.UnmapLUN(ctx, r.GetIqn(), r.GetLun())
	})
}

func (a *adminServer) AllowInitiator(ctx context.Context, r *metav1.AllowInitiatorRequest) (*metav1.Target, error) {
	i := r.GetInitiator()
	return a.changeTarget(ctx, r.GetIqn(), func(cat *catalog.Catalog) (*catalog.TargetRecord, error) {
		return cat.Targets.Allow(ctx, r.GetIqn(), catalog.Grant{
			Name: i.GetName(), ChapUser: i.GetChapUser(), ChapSecret: i.GetChapSecret(),
			MutualUser: i.GetMutualUser(), MutualSecret: i.GetMutualSecret(),
			ChapOldSecret: i.GetChapOldSecret(), LongSecrets: r.GetLongSecrets(), Alone: r.GetAlone(), Replace: r.GetReplaceCredentials(),
		}, accessConsent(ctx, r.GetIqn(), r.GetShared(), r.Confirmed))
	})
}

func (a *adminServer) DenyInitiator(ctx context.Context, r *metav1.DenyInitiatorRequest) (*metav1.Target, error) {
	if err := checkDeny(ctx, r); err != nil {
		return nil, err
	}
	return a.revokeAccess(ctx, r.GetIqn(), func(cat *catalog.Catalog) (*catalog.TargetRecord, []layout.CopysetID, error) {
		return cat.Targets.Deny(ctx, r.GetIqn(), r.GetInitiator())
	})
}

func (a *adminServer) RedirectTarget(ctx context.Context, r *metav1.RedirectTargetRequest) (*metav1.Target, error) {
	d := r.GetRedirect()
	known := func(g topology.Gateway) bool { return g.Name == d.GetGateway() }
	if d.GetGateway() != "" && d.GetAddress() != "" && !slices.ContainsFunc(a.s.viewOf(ctx).Cluster.Gateways, known) {
		return nil, apierr.New(apierr.NotFound, "there is no gateway %q: see ashlar gateway list", d.GetGateway())
	}
	if name := clusterview.UnannouncedAt(a.s.viewOf(ctx).Cluster.Gateways, d.GetAddress()); name != "" {
		return nil, apierr.New(apierr.Precondition, "%s is the portal of gateway %s, which serves only its own machine (announce: false): "+
			"redirect to an announced gateway (ashlar gateway list)", d.GetAddress(), name)
	}
	return a.changeTarget(ctx, r.GetIqn(), func(cat *catalog.Catalog) (*catalog.TargetRecord, error) {
		return cat.Targets.Redirect(ctx, r.GetIqn(), catalog.Redirect{
			Gateway: d.GetGateway(), Address: d.GetAddress(), Permanent: d.GetPermanent(),
		})
	})
}
