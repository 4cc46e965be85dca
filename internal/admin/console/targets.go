package console

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
)

// namedTargets returns the targets that do not belong to a binding.
func namedTargets(all []*metav1.Target) []*metav1.Target {
	return slices.DeleteFunc(slices.Clone(all), func(t *metav1.Target) bool { return strings.HasPrefix(t.GetIqn(), adminapi.BindingPrefix) })
}

// group is a target with a summary of its hosts.
type group struct {
	*metav1.Target
	// Connected counts the hosts that have a path, Stranded those that have lost their last one, and Unoptimized those
	// without an optimized one.
	Connected, Stranded, Unoptimized int
}

// Open reports whether any initiator may log in.
func (g group) Open() bool { return adminapi.FindHost(g.Target, "*") != nil }

// groupOf summarizes the hosts of a target. hosts may include others.
func groupOf(t *metav1.Target, hosts []*host) group {
	g := group{Target: t}
	for _, h := range hosts {
		if slices.Contains(h.Targets, t.GetIqn()) {
			g.Connected++
		}
		if slices.Contains(h.Stranded, t.GetIqn()) {
			g.Stranded++
		}
		if slices.Contains(h.Unoptimized, t.GetIqn()) {
			g.Unoptimized++
		}
	}
	return g
}

func targetsPage(ctx context.Context, v *visit) (data, error) {
	r, err := v.admin.ListTargets(ctx, &metav1.ListTargetsRequest{})
	if err != nil {
		return nil, err
	}
	hosts, err := v.hosts(ctx, &metav1.ListSessionsRequest{})
	var groups []group
	for _, t := range namedTargets(r.GetTargets()) {
		groups = append(groups, groupOf(t, hosts))
	}
	return data{"Targets": paged(v, groups)}, err
}

func createTarget(ctx context.Context, v *visit) (string, error) {
	t, err := v.admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: v.Field("iqn")})
	return address("/target", "iqn", t.GetIqn(), "done", "target-created"), err
}

func (v *visit) target(ctx context.Context) (*metav1.Target, error) {
	return v.admin.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: v.Field("iqn")})
}

// targetChanged returns the URL of a target's page after a change, with a success message.
func targetChanged(t *metav1.Target, done string) string {
	if len(t.GetPendingCopysets()) > 0 {
		done = "revoke-pending"
	}
	return address("/target", "iqn", t.GetIqn(), "done", done)
}

func targetPage(ctx context.Context, v *visit) (data, error) {
	t, err := v.target(ctx)
	if err != nil {
		return nil, err
	}
	accesses, g, err := v.accessList(ctx, t)
	return data{
		"Target": t, "Group": g, "Accesses": paged(v, accesses), "LUNs": pagedBy(v, "luns-from", t.GetLuns()),
		"Binding": strings.HasPrefix(t.GetIqn(), adminapi.BindingPrefix), "Abandoned": v.abandonedVolumes(ctx, t),
	}, err
}

func mapVolume(ctx context.Context, v *visit) (string, error) {
	lun, err := strconv.ParseUint(v.Field("lun"), 10, 8)
	if err != nil {
		return "", errors.New("enter a LUN from 0 to 255")
	}
	t, err := v.admin.MapLUN(ctx, &metav1.MapLUNRequest{
		Iqn: v.Field("iqn"), Lun: uint32(lun), Volume: v.Field("volume"), ReadOnly: v.Field("read-only") != "",
		Shared: v.Field("shared") != "", Force: v.Field("reuse") != "",
	})
	return targetChanged(t, "mapped"), err
}

// unmap takes the LUN from the confirmed volume, so that an old page cannot unmap another one.
func unmap(ctx context.Context, v *visit) (string, error) {
	t, err := v.target(ctx)
	if err != nil {
		return "", err
	}
	at := slices.IndexFunc(t.GetLuns(), func(l *metav1.LUN) bool { return l.GetVolume() == v.Field("name") })
	if at < 0 {
		return "", fmt.Errorf("volume %s is not mapped in this target", v.Field("name"))
	}
	t, err = v.admin.UnmapLUN(ctx, &metav1.UnmapLUNRequest{Iqn: t.GetIqn(), Lun: t.GetLuns()[at].GetLun(), Confirmed: v.confirmed()})
	return targetChanged(t, "unmapped"), err
}

// allowHost sets the credentials of an entry of the access list. It adds only the first entry of a target.
func allowHost(ctx context.Context, v *visit) (string, error) {
	t, err := v.target(ctx)
	if err != nil {
		return "", err
	}
	q, err := v.requestedAccess()
	if err != nil {
		return "", err
	}
	if len(t.GetInitiators()) > 0 && adminapi.FindHost(t, q.Initiator.GetName()).GetName() != strings.ToLower(q.Initiator.GetName()) {
		return "", fmt.Errorf("%s is not the initiator name of a host in this group: choose one from the list, or use “Add hosts”", q.Initiator.GetName())
	}
	t, change, err := adminapi.Allow(ctx, v.admin, t, q)
	if change.Warning != "" {
		return "", errors.New(change.Warning)
	}
	return targetChanged(t, "allowed"), err
}

// Version has the members of the group.
func (g group) Version() version {
	out := newVersion("target", g.GetIqn())
	for _, i := range g.GetInitiators() {
		out.add("members", i.GetName())
	}
	return out
}

func (v *visit) targetRemoval(ctx context.Context) (*removal, error) {
	t, err := v.target(ctx)
	name := adminapi.TargetName(t)
	return &removal{group{Target: t}, "Delete host group " + name, name, address("/target", "iqn", t.GetIqn()), func(ctx context.Context) (string, error) {
		_, err := v.admin.DeleteTarget(ctx, &metav1.DeleteTargetRequest{Iqn: t.GetIqn()})
		return "/targets?done=target-deleted", err
	}}, err
}
