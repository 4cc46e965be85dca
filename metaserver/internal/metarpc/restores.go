package metarpc

import (
	"context"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/restores"
)

// RestoreBackup implements metav1.AdminServer.
func (a *adminServer) RestoreBackup(ctx context.Context, r *metav1.RestoreBackupRequest) (*metav1.Job, error) {
	t := termOf(ctx)
	call := requestOf(ctx)
	if j := t.Jobs.ByCall(call); call != "" && j != nil {
		return j, nil
	}
	q, err := t.restoreRequest(ctx, r)
	if err == nil {
		err = t.revive(ctx, q)
	}
	if err != nil {
		return nil, err
	}
	j, err := t.Restores.Restore(ctx, *q)
	if err == nil && q.Revival != nil {
		j.Settings = q.Revival.Steps
	}
	return j, err
}

// restoreRequest finds the backup of a request.
func (t *activeTerm) restoreRequest(ctx context.Context, r *metav1.RestoreBackupRequest) (*restores.Request, error) {
	selected, _, err := t.VolumeBackups.ResolveAsOf(ctx, r.GetBackup(), r.GetAsOfUnixMs())
	if err != nil {
		return nil, err
	}
	if r.GetAsOfUnixMs() != 0 && !r.GetZeroLost() {
		gone := t.VolumeBackups.FindGone(ctx, selected, r.GetAsOfUnixMs())
		if err := gone[backups.GroupOf(selected[0])]; err != nil {
			return nil, err
		}
	}
	return &restores.Request{
		Backups: selected, Names: r.GetNames(), Suffix: r.GetSuffix(), Pool: r.GetPool(), KeepIdentity: r.GetKeepIdentity(), Call: requestOf(ctx),
		Latest:     r.GetBackup().GetId() == "latest" && r.GetAsOfUnixMs() == 0,
		AsOfUnixMs: r.GetAsOfUnixMs(),
		ZeroLost:   r.GetZeroLost(),
	}, nil
}

// revive adds the former settings of the volumes to a request that keeps their identity.
func (t *activeTerm) revive(ctx context.Context, q *restores.Request) (err error) {
	if !q.KeepIdentity {
		return nil
	}
	if err := t.Restores.Check(*q); err != nil {
		return err
	}
	q.Revival, err = t.Recoverer.Revival(ctx, q.Backups, q.AsOfUnixMs)
	return err
}

// CreateStandby implements metav1.AdminServer.
func (a *adminServer) CreateStandby(ctx context.Context, r *metav1.CreateStandbyRequest) (*metav1.Standby, error) {
	return termOf(ctx).Restores.Create(ctx, &restores.CreateRequest{
		Volumes: r.GetVolumes(), Repository: r.GetRepository(), Cluster: r.GetCluster(), Pool: r.GetPool(), ReplaceLocal: r.GetReplaceLocal(),
		Call: requestOf(ctx), Unused: checkLoggedOut,
	})
}

// checkLoggedOut rejects a failback while a host may have a target with one of the LUNs ("IQN/LUN").
func checkLoggedOut(ctx context.Context, volumes string, luns []string) error {
	hosts, silent, err := termOf(ctx).holdersOf(ctx, luns)
	iqn, lun, _ := strings.Cut(luns[0], "/")
	switch {
	case err != nil:
		return err
	case hosts != "":
		return apierr.New(apierr.Precondition, "these hosts have not logged out, and may still have %s: %s. Log them out. If they use other volumes of "+
			"the same target or are switched off, unmount these and unmap each of them instead (ashlar target unmap %s --lun %s)", volumes, hosts, iqn, lun)
	case silent != nil:
		return apierr.New(apierr.Precondition, "gateway %s does not report its sessions, so hosts may still be using %s. Start it, remove it if it is gone "+
			"for good (ashlar gateway remove %[1]s), or unmap each volume (ashlar target unmap %[3]s --lun %[4]s)", names.Shell(silent.Name), volumes, iqn, lun)
	}
	return nil
}

// ListStandbys implements metav1.AdminServer.
func (a *adminServer) ListStandbys(ctx context.Context, r *metav1.ListStandbysRequest) (*metav1.ListStandbysReply, error) {
	m := termOf(ctx).Restores
	now := time.Now()
	if r.GetPoll() {
		m.Poll()
	}
	return &metav1.ListStandbysReply{Standbys: m.Standbys(), NowUnixMs: now.UnixMilli()}, nil
}

// TestStandby implements metav1.AdminServer.
func (a *adminServer) TestStandby(ctx context.Context, r *metav1.TestStandbyRequest) (*metav1.TestStandbyReply, error) {
	return termOf(ctx).Restores.Test(ctx, r.GetVolumes(), r.GetSuffix(), requestOf(ctx))
}

// PromoteStandby implements metav1.AdminServer.
func (a *adminServer) PromoteStandby(ctx context.Context, r *metav1.PromoteStandbyRequest) (*metav1.PromoteStandbyReply, error) {
	t := termOf(ctx)
	began := time.Now()
	out, err := t.Restores.Promote(ctx, r.GetVolumes(), requestOf(ctx))
	if err == nil && len(out.GetUnmapped()) < len(out.GetVolumes()) {
		_, err = t.Exports.await(ctx, t.Topology, began.Add(confirmMax))
	}
	return out, err
}

// DeleteStandby implements metav1.AdminServer.
func (a *adminServer) DeleteStandby(ctx context.Context, r *metav1.DeleteStandbyRequest) (*metav1.DeleteStandbyReply, error) {
	err := termOf(ctx).Restores.Delete(ctx, r.GetVolumes(), r.GetWithSnapshots())
	if alreadyApplied(ctx, err) {
		err = nil
	}
	return &metav1.DeleteStandbyReply{}, err
}
