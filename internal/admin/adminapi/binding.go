package adminapi

import (
	"context"
	"encoding/hex"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/hosts/hostscript"
)

// BindingPrefix begins the name of each target that holds bindings.
const BindingPrefix = "iqn.2026-11.dev.ashlar:v."

// BindingTarget returns the name of the target that holds a volume's bindings.
func BindingTarget(v *metav1.Volume) string {
	return BindingPrefix + hex.EncodeToString(v.GetNaa())
}

// Bind gives the host with an initiator name access to a volume. It is idempotent. A new binding without credentials gets the
// host's generated secret, unless q.NoCHAP is set.
func Bind(ctx context.Context, admin metav1.AdminClient, v *metav1.Volume, q Access) (*hostscript.Binding, Change, error) {
	i := q.Initiator
	t, err := admin.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: BindingTarget(v)})
	if err != nil && status.Code(err) != codes.NotFound {
		return nil, Change{}, err
	}
	request := &metav1.BindVolumeRequest{
		Volume: v.GetName(), Host: i.GetName(), Initiator: i.GetName(), Shared: q.Shared, ReplaceCredentials: q.NoCHAP,
		Force: q.Reuse, PerHostChap: true,
	}
	if q.NoCHAP || i.GetChapUser()+i.GetChapSecret() != "" {
		request.Credentials = &metav1.BindingCredentials{ChapUser: i.GetChapUser(), ChapSecret: i.GetChapSecret()}
	}
	for _, b := range v.GetBindings() {
		if strings.EqualFold(b.GetInitiator(), i.GetName()) {
			request.Note = b.GetNote()
		}
	}
	r, err := admin.BindVolume(ctx, request)
	if err != nil {
		return nil, Change{}, err
	}
	gateways, err := admin.ListGateways(ctx, &metav1.ListGatewaysRequest{})
	if err != nil {
		return nil, Change{}, err
	}
	c := r.GetCredentials()
	entry := &metav1.Initiator{Name: i.GetName(), ChapUser: c.GetChapUser(), ChapSecret: c.GetChapSecret(), MutualUser: c.GetMutualUser()}
	b := hostscript.NewBinding(v, BindingTarget(v), entry, gateways.GetGateways())
	b.PendingGateways = r.GetPendingGateways()
	return b, q.change(b.Target, entryOf(t, i.GetName()), entry), nil
}

// HostOf returns the host that is bound to a volume under an initiator name. Without a host name, that is the initiator.
func HostOf(v *metav1.Volume, initiator string) string {
	for _, b := range v.GetBindings() {
		if b.GetInitiator() == initiator {
			return b.GetHost()
		}
	}
	return initiator
}

// Unbind removes the binding of one host, which may be named by its initiator, or of all hosts if from is empty. It does
// not fail if copysets are pending.
func Unbind(ctx context.Context, admin metav1.AdminClient, v *metav1.Volume, from string, confirmed bool) (*metav1.UnbindVolumeReply, error) {
	t, err := admin.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: BindingTarget(v)})
	if status.Code(err) == codes.NotFound {
		return nil, status.Errorf(codes.NotFound, "volume %s is not bound to any host", v.GetName())
	}
	if err != nil {
		return nil, err
	}
	meant := func(i *metav1.Initiator) bool {
		return from == "" || strings.EqualFold(from, i.GetName()) || strings.EqualFold(from, HostOf(v, i.GetName()))
	}
	if from != "" && !slices.ContainsFunc(t.GetInitiators(), meant) {
		return nil, status.Errorf(codes.NotFound, "volume %s is not bound to %s", v.GetName(), from)
	}
	return admin.UnbindVolume(ctx, &metav1.UnbindVolumeRequest{Volume: v.GetName(), Host: from, AllowPending: true, Confirmed: &confirmed})
}
