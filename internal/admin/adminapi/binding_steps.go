package adminapi

import (
	"context"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// Metaservers of earlier releases lack BindVolume and UnbindVolume. There a binding takes several calls, and a command
// that is interrupted has to be repeated.

// bindInSteps creates whichever parts of a binding are missing. t is the volume's target, or nil.
func bindInSteps(ctx context.Context, admin metav1.AdminClient, v *metav1.Volume, t *metav1.Target, q Access) (*metav1.BindVolumeReply, error) {
	iqn := BindingTarget(v)
	created := false
	if t == nil {
		_, err := admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn})
		created = err == nil
		if !created && status.Code(err) != codes.AlreadyExists {
			return nil, err
		}
		t, err = admin.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: iqn})
		if err != nil {
			return nil, err
		}
	}
	for _, has := range t.GetInitiators() {
		if q.Alone && !strings.EqualFold(has.GetName(), q.Initiator.GetName()) {
			return nil, &AlreadyBoundError{v.GetName(), has.GetName()}
		}
	}
	if len(t.GetLuns()) == 0 {
		if _, err := admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: v.GetName(), RefuseReuse: q.RefuseReuse}); err != nil {
			if created && status.Code(err) == codes.FailedPrecondition { // such as a standby volume
				_, _ = admin.DeleteTarget(ctx, &metav1.DeleteTargetRequest{Iqn: iqn}) // an empty target does no harm
			}
			return nil, err
		}
	}
	// Another administrator may bind the volume at the same time: the metaserver accepts only one of the two.
	t, _, err := Allow(ctx, admin, t, q)
	if created && status.Code(err) == codes.InvalidArgument {
		undoBind(ctx, admin, iqn)
	}
	if err != nil {
		return nil, err
	}
	entry := entryOf(t, q.Initiator.GetName())
	credentials := &metav1.BindingCredentials{ChapUser: entry.GetChapUser(), MutualUser: entry.GetMutualUser()}
	return &metav1.BindVolumeReply{Credentials: credentials, PendingGateways: t.GetPendingGateways()}, nil
}

// undoBind removes the target of a binding whose host was rejected, unless another host has been added in the meantime.
func undoBind(ctx context.Context, admin metav1.AdminClient, iqn string) {
	if t, err := admin.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: iqn}); err == nil && len(t.GetInitiators()) == 0 {
		_, _ = unbindInSteps(ctx, admin, t, nil) // the next bind reuses a leftover target
	}
}

// ignoreNotFound returns nil if the object to remove is already gone, for example because another administrator removed
// it, and err otherwise.
func ignoreNotFound(err error) error {
	if status.Code(err) == codes.NotFound {
		return nil
	}
	return err
}

// unbindInSteps removes some entries from a volume's target, and the target if none is left.
func unbindInSteps(
	ctx context.Context, admin metav1.AdminClient, t *metav1.Target, meant func(*metav1.Initiator) bool,
) (*metav1.UnbindVolumeReply, error) {
	iqn := t.GetIqn()
	out := &metav1.UnbindVolumeReply{}
	for _, i := range t.GetInitiators() {
		if !meant(i) {
			out.Left = append(out.Left, &metav1.Binding{Host: i.GetName(), Initiator: i.GetName(), Target: iqn})
			continue
		}
		changed, err := admin.DenyInitiator(ctx, &metav1.DenyInitiatorRequest{Iqn: iqn, Initiator: i.GetName()})
		if ignoreNotFound(err) != nil {
			return nil, err
		}
		out.PendingGateways = changed.GetPendingGateways()
		out.PendingCopysets = changed.GetPendingCopysets()
	}
	if len(out.GetLeft()) > 0 {
		return out, nil
	}
	for _, l := range t.GetLuns() {
		if _, err := admin.UnmapLUN(ctx, &metav1.UnmapLUNRequest{Iqn: iqn, Lun: l.GetLun()}); ignoreNotFound(err) != nil {
			return nil, err
		}
	}
	_, err := admin.DeleteTarget(ctx, &metav1.DeleteTargetRequest{Iqn: iqn})
	return out, ignoreNotFound(err)
}
