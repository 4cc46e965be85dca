package metarpc

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// The checks in this file reject a request that does harm, unless it has the field "confirmed". A check says nothing about a
// request that is invalid, because the change itself does.

const (
	// changeReported is the time within which a gateway reports a login or a logout.
	changeReported = 1500 * time.Millisecond
	// resizeRatioMax is the size of a volume, as a multiple of its pool's usable capacity, above which a resize is probably
	// a typing error. A thin volume that is somewhat larger than its pool is common.
	resizeRatioMax = 2
	// capacityMin is the least usable capacity that counts as known. A disk that other files have filled reports 1 byte.
	capacityMin = 1 << 20
)

// isConfirmed reports whether a request accepts its harm. Until an upgrade is finished, one without the field does, so that
// drivers can still fence hosts while they are being upgraded.
func isConfirmed(ctx context.Context, field *bool) bool {
	if field == nil {
		return termOf(ctx).Level < level.Safeguards
	}
	return *field
}

// currentHolders returns the holders of a target for which loses is true. It first waits for the logins and logouts that the
// gateways have not reported yet, unless no host has ever used one of the volumes.
func (t *activeTerm) currentHolders(ctx context.Context, target *catalog.TargetRecord, loses func(initiator string) bool) []string {
	holders := func() []string {
		return slices.DeleteFunc(t.Inventory.Holders.Of(target.IQN), func(initiator string) bool { return !loses(initiator) })
	}
	if len(holders()) == 0 && !t.Catalog.Attachments.InUse(target) {
		return nil
	}
	defer awaited.On(ctx, awaited.Named("the gateways of the volume's hosts"))()
	brief, cancel := context.WithTimeout(ctx, changeReported)
	defer cancel()
	began := t.sessions.identity.Now()
	for _, g := range t.Topology.ViewOf().Gateways {
		t.sessions.await(brief, &g, began)
	}
	return holders()
}

// accessConsent returns what a request that adds or updates access entries of a target accepts.
func accessConsent(ctx context.Context, iqn string, shared bool, field *bool) catalog.Consent {
	t := termOf(ctx)
	confirmed := isConfirmed(ctx, field)
	c := catalog.Consent{Shared: shared, Credentials: confirmed, Open: confirmed}
	target := t.Catalog.Targets.Find(iqn)
	if confirmed || target == nil {
		return c
	}
	unnamed := func(initiator string) bool { return !target.Names(initiator) }
	if slices.ContainsFunc(t.Inventory.Holders.Of(target.IQN), unnamed) { // other requests need not wait for the gateways
		c.Holders = t.currentHolders(ctx, target, unnamed)
	}
	return c
}

// hostNames returns the sorted names by which an administrator knows some initiators of a target.
func hostNames(target *catalog.TargetRecord, initiators []string) (out []string) {
	for _, initiator := range initiators {
		out = append(out, target.HostOf(initiator))
	}
	slices.Sort(out)
	return out
}

// checkHolders rejects taking something from the holders of a target. loss names it.
func (t *activeTerm) checkHolders(ctx context.Context, target *catalog.TargetRecord, loss string, loses func(initiator string) bool) error {
	holders := t.currentHolders(ctx, target, loses)
	if len(holders) == 0 {
		return ctx.Err()
	}
	safer := "unmount and log out there"
	if len(target.LUNs) > 1 { // the hosts may need their sessions for the other volumes
		safer = "unmount and detach the disks there"
	}
	return apierr.Unconfirmed("these hosts have not logged out, and lose %s: %s. Their I/O fails, and data in their caches is lost. "+
		"To avoid that, first %s", loss, format.Few(hostNames(target, holders), namedMax), safer)
}

func checkUnbind(ctx context.Context, r *metav1.UnbindVolumeRequest) error {
	t := termOf(ctx)
	v, _ := t.Catalog.Volumes.Find(r.GetVolume()) // v is nil after an error
	if v == nil || isConfirmed(ctx, r.Confirmed) {
		return nil
	}
	target := t.Catalog.Targets.Find(v.BindingTarget())
	if target == nil {
		return nil
	}
	return t.checkHolders(ctx, target, "the volume "+v.Name, target.Unbinds(r.GetHost(), r.GetNumber()))
}

func checkDeny(ctx context.Context, r *metav1.DenyInitiatorRequest) error {
	t := termOf(ctx)
	target := t.Catalog.Targets.Find(r.GetIqn())
	if target == nil || isConfirmed(ctx, r.Confirmed) {
		return nil
	}
	return t.checkHolders(ctx, target, "access to "+target.Name(), target.Denies(r.GetInitiator()))
}

func (a *adminServer) checkUnmap(ctx context.Context, r *metav1.UnmapLUNRequest) error {
	t := termOf(ctx)
	target := t.Catalog.Targets.Find(r.GetIqn())
	if target == nil || isConfirmed(ctx, r.Confirmed) {
		return nil
	}
	i := slices.IndexFunc(target.LUNs, func(l catalog.LUN) bool { return l.LUN == r.GetLun() })
	if i < 0 {
		return nil
	}
	volume := a.s.viewOf(ctx, target.LUNs[i].Volume).LUNs(target)[i].GetVolume()
	return t.checkHolders(ctx, target, "the volume "+volume, func(string) bool { return true })
}

// checkClear rejects the removal of the reservation or registration of a host that may still rely on it.
func checkClear(ctx context.Context, r *metav1.ClearVolumeReservationRequest) error {
	t := termOf(ctx)
	report, _ := t.Catalog.Reservations.Report(r.GetName()) // report is nil after an error
	if report == nil || isConfirmed(ctx, r.Confirmed) {
		return nil
	}
	registered := report.State.Initiators()
	if len(registered) == 0 {
		return nil
	}
	isRegistered := func(initiator string) bool {
		return slices.ContainsFunc(registered, func(other string) bool { return strings.EqualFold(other, initiator) })
	}
	var hosts []string
	for _, target := range report.Targets {
		hosts = append(hosts, hostNames(target, t.currentHolders(ctx, target, isRegistered))...)
	}
	if len(hosts) == 0 {
		return ctx.Err()
	}
	slices.Sort(hosts)
	return apierr.Unconfirmed("these hosts have not logged out, and lose their reservation or registration on volume %s: %s. Their cluster may take the "+
		"disk offline, and a host that it has fenced can write again. To avoid that, first take the disk out of that cluster",
		report.Volume.Name, format.Few(slices.Compact(hosts), namedMax))
}

// checkResize rejects growing a volume far beyond the size of its pool, because that cannot be undone.
func (a *adminServer) checkResize(ctx context.Context, r *metav1.ResizeVolumeRequest) error {
	v, _ := termOf(ctx).Catalog.Volumes.Find(r.GetName()) // v is nil after an error
	if v == nil || r.GetSize() <= uint64(v.Size) || isConfirmed(ctx, r.Confirmed) {
		return nil
	}
	for _, p := range a.s.pools(ctx) {
		capacity := p.GetUsableCapacity()
		if p.GetName() == cmp.Or(v.Pool, "default") && capacity >= capacityMin && r.GetSize() > resizeRatioMax*capacity {
			return apierr.Unconfirmed("%s is far more than pool %s can store, and volume %s can never shrink back to %s",
				format.Size(r.GetSize()), p.GetName(), v.Name, format.Size(uint64(v.Size)))
		}
	}
	return nil
}
