package host

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// Resize grows the paths, the multipath device and the file system that Attach has mounted to the size of the volume. It
// waits until that is at least size bytes.
func (m *Manager) Resize(ctx context.Context, naa string, size uint64) (*Attachment, error) {
	v, err := m.open(ctx, naa, true)
	if err != nil {
		return nil, err
	}
	defer v.close()
	if v.Step != stepAttached || m.stale(&v.record) {
		return nil, errorf(ErrNotAttached, "volume %s is not attached to this host", v.Name)
	}
	if err := v.resizeDevice(ctx, size); err != nil {
		return nil, err
	}
	if err := v.grow(ctx, v.multipath()); err != nil {
		return nil, err
	}
	return m.Show(naa)
}

// Repair is Reconcile for one volume. It waits for the volume's lock.
func (m *Manager) Repair(ctx context.Context, naa string) Report { return m.repair(ctx, naa, true) }

// Reconcile repairs all volumes that no other operation is working on:
//
//   - It adds missing paths, also through gateways that are new, and removes those of gateways that have left.
//   - It fails the I/O of a volume whose binding the gateways refuse.
//   - After a reboot it restores the persistent attachments, and removes what is left of the others.
//   - It completes an interrupted detach, and undoes an interrupted first attach, unless the device is in use.
//   - It logs out of our sessions that have no state file, unless the device is in use, and deletes their records.
//   - It makes the mount points of persistent attachments immutable, unless they are.
//   - It upgrades old iface records: see stored_old.go.
//
// It never formats a volume, and never mounts one that was unmounted since the boot.
func (m *Manager) Reconcile(ctx context.Context) ([]Report, error) {
	naas, err := m.recorded("json", "lock")
	if err != nil {
		return nil, err
	}
	outdated := m.outdatedIfaces()
	naas = append(naas, outdated...)
	now := m.view()
	for _, s := range now.sessions {
		if naa, ok := strings.CutPrefix(s.iface, m.ifacePrefix); ok && naaPattern.MatchString(naa) && m.owns(s, naa) {
			naas = append(naas, naa)
		}
	}
	slices.Sort(naas)
	naas = slices.Compact(naas)
	reports := make([]Report, len(naas))
	var group errgroup.Group
	group.SetLimit(repairsMax)
	for i, naa := range naas {
		if a, err := m.show(now, naa); err == nil && m.complete(a) && !slices.Contains(outdated, naa) {
			reports[i] = Report{Name: a.Name, NAA: naa}
			continue
		}
		group.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, repairTimeout)
			defer cancel()
			reports[i] = m.repair(ctx, naa, false)
			return nil
		})
	}
	return reports, group.Wait()
}

// complete reports whether a repair would have nothing to do. It saves each volume a scan of all sessions.
func (m *Manager) complete(a *Attachment) bool {
	r, err := m.load(a.NAA)
	if err != nil || a.State != Healthy || r.NoQueue || !r.protected() || r.Boot != m.bootID() {
		return false
	}
	gateways := map[string]bool{}
	for _, p := range a.Paths {
		gateways[p.Gateway] = true
	}
	return len(gateways) >= gatewaysWanted && !slices.ContainsFunc(r.candidates(), func(p Portal) bool {
		return gateways[p.Gateway] && !slices.ContainsFunc(a.Paths, func(o Path) bool { return o.Portal == p.Address })
	})
}

func (m *Manager) repair(ctx context.Context, naa string, wait bool) Report {
	v, err := m.open(ctx, naa, wait)
	if err != nil {
		if errors.Is(err, errLocked) {
			err = nil
		}
		return Report{Name: "naa:" + naa, NAA: naa, Err: err}
	}
	defer v.close()
	upgraded := v.upgradeIface()
	switch {
	case v.damaged != nil:
		err = v.damaged
	case v.Step != stepAttached || m.stale(&v.record):
		err = v.teardown(ctx, v.Force)
	case v.Boot != m.bootID():
		err = errors.Join(v.protect(), v.establish(ctx, v.connect, nil))
	case !v.protected():
		err = errors.Join(v.protect(), v.maintain(ctx))
	default:
		err = v.maintain(ctx)
	}
	return Report{v.Name, naa, v.actions, errors.Join(upgraded, err)}
}

// maintain repairs the paths and the device of an attached volume.
func (v *volume) maintain(ctx context.Context) error {
	before := v.multipath()
	if before != nil && !v.Revoked {
		if err := v.restoreQueueing(ctx, before); err != nil {
			return err
		}
	}
	err := v.connect(ctx)
	if errors.Is(err, errRefused) {
		return errors.Join(err, v.revoke(ctx))
	}
	if !v.Refused.IsZero() && (err == nil || !v.Revoked) {
		v.Refused = time.Time{}
		v.Revoked = false
		err = errors.Join(err, v.save())
	}
	if err != nil {
		return err
	}
	d, err := v.assemble(ctx)
	if err == nil {
		err = v.restoreQueueing(ctx, d)
	}
	switch {
	case err != nil:
		return err
	case before == nil:
		v.did("created the device %s", d.path())
	case d.size > before.size:
		return v.grow(ctx, d)
	}
	return nil
}

// revoke fails the I/O of a volume that was unbound. Otherwise its users would wait for ever, and could not be stopped.
func (v *volume) revoke(ctx context.Context) error {
	if v.Refused.IsZero() {
		v.Refused = time.Now()
		return v.save()
	}
	if time.Since(v.Refused) < revokeAfter {
		return nil
	}
	if !v.Revoked {
		v.Revoked = true
		if err := v.save(); err != nil {
			return err
		}
		v.did("failed its I/O, because it is no longer bound to this host")
	}
	if d := v.multipath(); d != nil && len(d.disks) > 0 {
		if err := v.disableQueueing(ctx, d); err != nil {
			return err
		}
	}
	if err := v.dropPaths(ctx, v.own(), "is refused"); err != nil {
		return err
	}
	d := v.multipath()
	if d == nil || v.foreignDisk(d) != "" {
		return nil
	}
	if err := v.awaitPathRemoval(ctx, d); err != nil {
		return err
	}
	if err := v.disableQueueing(ctx, d); err != nil && v.multipath() != nil { // multipathd removes an unused device with its last path
		return err
	}
	return nil
}

// Run calls Reconcile now and then every ReconcileInterval, until ctx is done. It logs each problem once.
func (m *Manager) Run(ctx context.Context) { m.Watch(ctx, func() {}) }

// Watch is Run, and calls passed after each pass.
func (m *Manager) Watch(ctx context.Context, passed func()) {
	last := map[string]string{}
	for {
		reports, err := m.Reconcile(ctx)
		if ctx.Err() != nil {
			return
		}
		problems := map[string]string{}
		for _, r := range append(reports, Report{Err: err}) {
			if r.Err == nil {
				continue
			}
			problems[r.NAA] = r.Err.Error()
			if problems[r.NAA] != last[r.NAA] {
				m.log.Warn("cannot repair an attachment", zap.String("volume", r.Name), zap.String("naa", r.NAA), zap.Error(r.Err))
			}
		}
		last = problems
		passed()
		if wait.Sleep(ctx, ReconcileInterval) != nil {
			return
		}
	}
}
