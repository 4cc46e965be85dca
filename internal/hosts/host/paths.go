package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// candidates returns the portals that may be used, best first.
func (r *record) candidates() []Portal { return usablePortals(slices.Concat(r.Portals, r.Discovered)) }

// gatewayOf returns the gateway of a portal.
func gatewayOf(portals []Portal, address string) string {
	if i := slices.IndexFunc(portals, func(p Portal) bool { return p.Address == address }); i >= 0 {
		return portals[i].Gateway
	}
	return address
}

// connect gives the volume paths through the best gateways that respond. It fails only if no path is up in the end.
func (v *volume) connect(ctx context.Context) error {
	if err := v.checkDisks(ctx); err != nil {
		return err
	}
	if own := v.own(); len(v.nextPortals(own, nil)) > 0 || len(v.gatewaysUp(own)) < gatewaysWanted || slices.ContainsFunc(own, isDown) {
		if err := v.refreshPortals(ctx); err != nil {
			return err
		}
	}
	failures := map[string]error{} // has all portals that were tried
	for next := v.nextPortals(v.own(), failures); len(next) > 0; next = v.nextPortals(v.own(), failures) {
		if err := v.addPaths(ctx, next, failures); err != nil {
			return err
		}
		if !slices.ContainsFunc(v.own(), v.usable) { // the slow gateways are needed after all
			maps.DeleteFunc(failures, func(_ string, err error) bool { return errors.Is(err, errSlow) })
		}
	}
	own := v.own()
	if slices.ContainsFunc(own, v.usable) {
		return nil
	}
	return v.explainNoPath(ctx, own, failures)
}

// explainNoPath returns ErrNoPath with the reason for each portal. It is also errRefused if a gateway refuses the
// binding, and none accepts it.
func (v *volume) explainNoPath(ctx context.Context, own []session, failures map[string]error) error {
	var portals, reasons []string
	for _, s := range own {
		portals = append(portals, s.portal)
	}
	_, errs := v.discoverAll(ctx, portals)
	for i, p := range portals {
		failures[p] = cmp.Or(errs[i], errors.New("the session is down"))
	}
	refused := false
	for address, err := range failures {
		if err != nil {
			reasons = append(reasons, address+": "+err.Error())
			refused = refused || errors.Is(err, errRefused)
		}
	}
	slices.Sort(reasons)
	if len(v.candidates()) == 0 {
		reasons = append(reasons, "no gateway has a portal with an address that a host can connect to")
	}
	kind := ErrNoPath
	if refused && !v.accepted {
		kind = errors.Join(kind, errRefused)
	}
	return errorf(kind, "volume %s has no path: %s", v.Name, strings.Join(reasons, "; "))
}

// errSlow means that a discovery was abandoned, because another gateway works.
var errSlow = errors.New("the gateway did not respond as soon as the others")

// discoverAll runs a discovery at each portal, in parallel. If the volume is hurried, the time for that is short once it has
// a path or one discovery has succeeded. That time grows with the duration of the discovery, because this host may be busy.
func (v *volume) discoverAll(ctx context.Context, portals []string) ([][]Portal, []error) {
	listed, errs := make([][]Portal, len(portals)), make([]error, len(portals))
	ctx, abandon := context.WithCancelCause(ctx)
	defer abandon(nil)
	began := time.Now()
	hurry := sync.OnceFunc(func() {
		if v.hurried {
			time.AfterFunc(slowGrace+2*time.Since(began), func() { abandon(errSlow) })
		}
	})
	if slices.ContainsFunc(v.own(), v.usable) {
		hurry()
	}
	var wg sync.WaitGroup
	for i, p := range portals {
		wg.Go(func() {
			listed[i], errs[i] = v.sys.discover(ctx, p, &v.Spec)
			if errs[i] == nil {
				hurry()
			} else if errors.Is(context.Cause(ctx), errSlow) {
				errs[i] = errSlow
			}
		})
	}
	wg.Wait()
	v.accepted = v.accepted || slices.Contains(errs, nil)
	return listed, errs
}

func isDown(s session) bool { return !s.loggedIn }

// connectPatiently retries connect for a few seconds, since a gateway may not know a new binding yet.
func (v *volume) connectPatiently(ctx context.Context) error {
	err := v.connect(ctx)
	for pause := time.Second; pause <= 4*time.Second && errors.Is(err, ErrNoPath); pause *= 2 {
		if late := wait.Sleep(ctx, pause); late != nil {
			return errors.Join(err, late)
		}
		err = v.connect(ctx)
	}
	return err
}

func (v *volume) gatewaysUp(own []session) map[string]bool {
	up := map[string]bool{}
	portals := v.candidates()
	for _, s := range own {
		if v.usable(s) {
			up[gatewayOf(portals, s.portal)] = true
		}
	}
	return up
}

// nextPortals returns the portals to log in to: those of the gateways in use, and of as many others as are missing.
// iscsid reconnects the sessions that are down.
func (v *volume) nextPortals(own []session, tried map[string]error) (next []string) {
	gateways := v.gatewaysUp(own)
	for _, p := range v.candidates() {
		_, skip := tried[p.Address]
		if skip || slices.ContainsFunc(own, func(s session) bool { return s.portal == p.Address }) {
			continue
		}
		if (gateways[p.Gateway] || len(gateways) < gatewaysWanted) && len(own)+len(next) < pathsMax {
			gateways[p.Gateway] = true
			next = append(next, p.Address)
		}
	}
	return next
}

// refreshPortals asks for the current portals, and drops the dead paths of gateways that have left the cluster.
func (v *volume) refreshPortals(ctx context.Context) error {
	own := v.own()
	for _, s := range own {
		if !v.usable(s) {
			continue
		}
		responses, errs := v.discoverAll(ctx, []string{s.portal})
		listed := responses[0]
		if errs[0] != nil || len(listed) == 0 {
			continue
		}
		if err := v.setDiscovered(listed); err != nil {
			return err
		}
		return v.dropPaths(ctx, slices.DeleteFunc(own, func(s session) bool {
			return s.loggedIn || slices.ContainsFunc(listed, func(p Portal) bool { return p.Address == s.portal })
		}), "is no longer a portal of the cluster")
	}
	if v.portals == nil || v.Step != stepAttached {
		return nil
	}
	all := usablePortals(slices.Concat(v.Portals, v.portals(ctx, v.NAA)))
	if len(all) == len(v.Portals) {
		return nil
	}
	v.Portals = all[max(0, len(all)-portalsMax):]
	return v.save()
}

func (v *volume) setDiscovered(listed []Portal) error {
	listed = nameGroups(listed[:min(len(listed), portalsMax)], v.Portals)
	if len(listed) == 0 || slices.Equal(listed, v.Discovered) {
		return nil
	}
	v.Discovered = listed
	return v.save()
}

// addPaths logs in to those portals that accept a discovery. That costs less than a failed login, which iscsid would retry
// for a while. The result of each portal is stored in failures.
func (v *volume) addPaths(ctx context.Context, portals []string, failures map[string]error) error {
	listed, errs := v.discoverAll(ctx, portals)
	if ctx.Err() != nil {
		return fmt.Errorf("waiting for %s: %w", strings.Join(portals, ", "), ctx.Err())
	}
	var open []string
	for i, p := range portals {
		failures[p] = errs[i]
		if errors.Is(errs[i], ErrMissing) {
			return errs[i]
		} else if errs[i] == nil {
			open = append(open, p)
		}
	}
	if len(open) == 0 {
		return nil
	}
	if err := v.setDiscovered(listed[slices.Index(portals, open[0])]); err != nil {
		return err
	}
	for i, err := range v.login(ctx, open) {
		failures[open[i]] = err
		if errors.Is(err, ErrMissing) || err != nil && ctx.Err() != nil {
			return err
		}
	}
	if err := v.checkDisks(ctx); err != nil {
		return err
	}
	own := v.own()
	for _, p := range open {
		if slices.ContainsFunc(own, func(s session) bool { return s.portal == p && v.usable(s) }) {
			v.did("added the path %s", p)
		} else if failures[p] == nil {
			failures[p] = fmt.Errorf("LUN 0 did not appear as a disk with the NAA %s", v.NAA)
		}
	}
	return nil
}

// checkDisks waits for the disks of the sessions that are logged in. It drops those that have none, or that of another
// volume. A disk that the kernel has taken offline also needs a new session.
func (v *volume) checkDisks(ctx context.Context) error {
	var bad []session
	err := await(ctx, deviceTimeout, "the disks of volume "+v.Name, func() bool {
		bad = slices.DeleteFunc(v.own(), func(s session) bool { return !s.loggedIn || v.usable(s) })
		return !slices.ContainsFunc(bad, func(s session) bool { return s.wwid == "" || s.wwid == "naa."+v.NAA })
	})
	if err != nil && ctx.Err() != nil {
		return err
	}
	return v.dropPaths(ctx, bad, "has no working disk with the volume's NAA")
}
