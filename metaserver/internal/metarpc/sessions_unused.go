package metarpc

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// freshMax bounds the wait for new reports. Gateways send one every second, or every 5 to 6 s if they have many sessions.
	freshMax = 8 * time.Second
	// freshPoll is the polling interval of that wait.
	freshPoll = 10 * time.Millisecond
	// namedMax bounds the hosts that an error lists.
	namedMax = 10
)

var passAttached = action.RollbackAttached.Say("pass --attached")

// checkAllUnused is checkUnused for several volumes, whose LUNs are in mapped. They wait for the gateways' reports together.
func (t *activeTerm) checkAllUnused(ctx context.Context, volumes []string, ids []layout.VolumeID, mapped map[layout.VolumeID][]string) error {
	refusals := make([]error, len(ids))
	var wg sync.WaitGroup
	for i, id := range ids {
		wg.Go(func() { refusals[i] = t.checkUnused(ctx, volumes[i], mapped[id]) })
	}
	wg.Wait()
	return cmp.Or(refusals...)
}

// checkUnused rejects the rollback of a volume while a host may have a target with one of the volume's LUNs ("IQN/LUN").
func (t *activeTerm) checkUnused(ctx context.Context, volume string, luns []string) error {
	hosts, silent, err := t.holdersOf(ctx, luns)
	switch {
	case err != nil:
		return err
	case hosts != "":
		return apierr.New(apierr.Precondition, "these hosts have not logged out, and may still have volume %q: %s. Their caches would corrupt the "+
			"restored data. Log them out, or make sure that each has unmounted the volume or is switched off, and %s", volume, hosts, passAttached)
	case silent != nil:
		return unreported(silent, volume)
	}
	return nil
}

// holdersOf names the holders of the targets with some LUNs, once every gateway has reported after the call began. It also
// returns a gateway that has not, if there is one: that may still be serving new hosts, and only have lost the metaservers.
func (t *activeTerm) holdersOf(ctx context.Context, luns []string) (hosts string, silent *topology.Gateway, err error) {
	_, silent, err = t.sessions.hostsOf(ctx, t.Topology.ViewOf().Gateways, luns)
	var all []string
	for _, l := range luns {
		if target := t.Catalog.Targets.Find(l[:strings.LastIndexByte(l, '/')]); target != nil {
			all = append(all, hostNames(target, t.Inventory.Holders.Of(target.IQN))...)
		}
	}
	slices.Sort(all)
	return format.Few(slices.Compact(all), namedMax), silent, err
}

// hostsOf returns the first few hosts that are logged in to a target with one of the LUNs, and a gateway without a fresh
// report, if there is one.
func (t *sessionTable) hostsOf(ctx context.Context, gateways []topology.Gateway, luns []string) (hosts []string, silent *topology.Gateway, err error) {
	if len(luns) == 0 {
		return nil, nil, ctx.Err()
	}
	defer awaited.On(ctx, func(context.Context) string { return "the gateways of the volume's hosts" })()
	began := t.identity.Now()
	for i := range gateways {
		g := &gateways[i]
		r, fresh := t.await(ctx, g, began)
		if !fresh {
			silent = g
			continue
		}
		for _, s := range r.list {
			if slices.ContainsFunc(luns, func(l string) bool { return strings.HasPrefix(l, s.GetTarget()+"/") }) {
				hosts = append(hosts, cmp.Or(s.GetHost(), s.GetInitiator()))
			}
		}
	}
	slices.Sort(hosts)
	hosts = slices.Compact(hosts)
	if len(hosts) > namedMax {
		hosts = append(hosts[:namedMax], "more")
	}
	return hosts, silent, ctx.Err()
}

// await waits for a report that arrives after began, and reports whether one did. It does not wait for a gateway that is down.
func (t *sessionTable) await(ctx context.Context, g *topology.Gateway, began time.Time) (sessionReport, bool) {
	for {
		r := t.of(g.ID)
		if fresh := r.at.After(began); fresh || !g.MayServe || ctx.Err() != nil || t.identity.Now().Sub(began) >= freshMax {
			return r, fresh
		}
		time.Sleep(freshPoll)
	}
}

// unreported returns the error for a gateway without a fresh report.
func unreported(g *topology.Gateway, volume string) error {
	name := names.Shell(g.Name)
	const orUnmount = "Or unmount the volume on every host and"
	if g.Up {
		return apierr.New(apierr.Precondition, "gateway %s does not report its sessions, so hosts may be using volume %q through it. "+
			"Retry, and restart the gateway if this persists. %s %s", name, volume, orUnmount, passAttached)
	}
	return apierr.New(apierr.Precondition, "gateway %s is down or cannot reach the metaservers, so hosts may still have volume %q mounted through it. "+
		"Start it, or remove it if it is gone for good (ashlar gateway remove %[1]s). %[3]s %s", name, volume, orUnmount, passAttached)
}
