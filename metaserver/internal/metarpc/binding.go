package metarpc

import (
	"context"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

func (a *adminServer) BindVolume(ctx context.Context, r *metav1.BindVolumeRequest) (*metav1.BindVolumeReply, error) {
	t := termOf(ctx)
	until := time.Now().Add(confirmMax)
	c := r.GetCredentials()
	q := &catalog.BindRequest{
		Volume: r.GetVolume(), Host: r.GetHost(), Note: r.GetNote(), Shared: r.GetShared(), Generate: c == nil,
		Limited: scopeOf(ctx) != nil, Reuse: r.GetForce(), PerHost: r.GetPerHostChap(),
		Grant: catalog.Grant{
			Name: r.GetInitiator(), ChapUser: c.GetChapUser(), ChapSecret: c.GetChapSecret(), ChapOldSecret: c.GetChapOldSecret(),
			MutualUser: c.GetMutualUser(), MutualSecret: c.GetMutualSecret(), LongSecrets: r.GetLongSecrets(),
			Replace: r.GetReplaceCredentials(),
		},
	}
	if err := q.Check(); err != nil {
		return nil, err
	}
	q.Idle = t.idleWithExposedSecret(ctx, q.Volume)
	b, err := t.Catalog.Targets.Bind(ctx, q)
	if err != nil {
		return nil, err
	}
	if len(b.Pending) > 0 {
		return nil, unfenced("volume "+strconv.Quote(b.Volume.Name)+" cannot be bound yet, because an earlier host is not fenced", b.Pending)
	}
	pending, err := t.Exports.await(ctx, t.Topology, until)
	if err != nil {
		return nil, err
	}
	return &metav1.BindVolumeReply{
		Binding:     clusterview.Bindings(b.Target.IQN, len(b.Target.Grants), b.Entry)[0],
		Credentials: &metav1.BindingCredentials{ChapUser: b.Entry.ChapUser, ChapSecret: b.Secret, MutualUser: b.Entry.MutualUser},
		Portals:     clusterview.BindingPortals(t.Topology.ViewOf().Gateways, b.Target, b.Entry.Name),
		Volume:      b.Volume.Name, Naa: b.Volume.NAA[:], Size: uint64(b.Volume.Size), PendingGateways: pending,
	}, nil
}

func (*adminServer) UnbindVolume(ctx context.Context, r *metav1.UnbindVolumeRequest) (*metav1.UnbindVolumeReply, error) {
	if err := checkUnbind(ctx, r); err != nil {
		return nil, err
	}
	t := termOf(ctx)
	until := time.Now().Add(confirmMax)
	u, err := t.Catalog.Targets.Unbind(ctx, r.GetVolume(), r.GetHost(), r.GetNumber())
	if err != nil {
		return nil, err
	}
	t.Inventory.Holders.Prune(u.Volume.BindingTarget())
	if len(u.Pending) > 0 && !r.GetAllowPending() {
		return nil, unfenced("volume "+strconv.Quote(u.Volume.Name)+" is unbound, but the host is not fenced yet", u.Pending)
	}
	pending, err := t.Exports.await(ctx, t.Topology, until)
	if err != nil {
		return nil, err
	}
	target := u.Volume.BindingTarget()
	total := len(u.Removed) + len(u.Left)
	return &metav1.UnbindVolumeReply{
		Removed: clusterview.Bindings(target, total, u.Removed...), Left: clusterview.Bindings(target, len(u.Left), u.Left...),
		PendingGateways: pending, PendingCopysets: layout.Numbers(u.Pending),
	}, nil
}

// unfenced returns the error of a call that has to be repeated until copysets have a volume's access generation.
func unfenced(what string, copysets []layout.CopysetID) error {
	list := awaited.List("copyset", copysets, func(c layout.CopysetID) string { return strconv.FormatUint(uint64(c), 10) })
	return status.Errorf(codes.Unavailable, "%s: no response from %s. See ashlar cluster status, and try again", what, list)
}
