package host

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
)

// Limits.
const (
	// gatewaysWanted is the number of gateways through which a volume should have paths.
	gatewaysWanted = 3
	// pathsMax bounds the sessions of a volume, and portalsMax each list of portals in its state file.
	pathsMax   = 12
	portalsMax = 256
	// repairsMax is the number of volumes that Reconcile repairs at a time.
	repairsMax = 8
)

// Deadlines and intervals.
const (
	// toolTimeout bounds a tool, and slowTimeout one that works on a whole file system.
	toolTimeout = 2 * time.Minute
	slowTimeout = 30 * time.Minute
	// deviceTimeout bounds the wait for a change in the kernel, and udevTimeout that for udev to close a device.
	deviceTimeout = 30 * time.Second
	udevTimeout   = 5 * time.Second
	// startTimeout bounds the start of a daemon, and discoverTimeout a discovery session.
	startTimeout    = 15 * time.Second
	discoverTimeout = 10 * time.Second
	// slowGrace is how much longer an attach waits for further gateways, once it has one. The repair adds their paths.
	slowGrace = time.Second
	// pathGrace is how long a detach waits for a path to return before it discards unwritten data.
	pathGrace = 10 * time.Second
	// revokeAfter is how long the gateways must refuse a binding before its I/O fails. A gateway may be behind briefly.
	revokeAfter = 20 * time.Second
	// pollMax is the longest pause between two looks at the kernel's state.
	pollMax = 250 * time.Millisecond
	// repairTimeout bounds the repair of one volume by Reconcile.
	repairTimeout = 5 * time.Minute
	// ReconcileInterval is the pause between two passes of Run.
	ReconcileInterval = 30 * time.Second
)

// Options configure a Manager.
type Options struct {
	// StateDir holds the state files. It must survive a reboot, and keep its path: the path distinguishes this Manager's
	// sessions from those of others on the host.
	StateDir string
	// Log receives the changes. It may be nil.
	Log *zap.Logger
	// Portals, unless it is nil, returns further portals when an attached volume has no path. Without it, they are found
	// only through a gateway that is already known. It is called concurrently.
	Portals func(ctx context.Context, naa string) []Portal
}

// Manager attaches and detaches volumes. Any number of goroutines and processes may use one state directory.
type Manager struct {
	dir     string
	log     *zap.Logger
	portals func(context.Context, string) []Portal
	// ifacePrefix and the NAA are the name of a volume's iface record.
	ifacePrefix string

	sys system
	// root is the directory that has /sys, /proc and /dev. Only tests set it.
	root string
}

// New returns a Manager. It changes nothing, and needs neither iscsid nor multipathd.
func New(o Options) (*Manager, error) {
	if o.StateDir == "" {
		return nil, errorf(ErrInvalid, "the state directory is empty")
	}
	dir, err := filepath.Abs(o.StateDir)
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256([]byte(dir))
	return &Manager{
		dir: dir, log: cmp.Or(o.Log, zap.NewNop()), portals: o.Portals, ifacePrefix: fmt.Sprintf("ashlar-%x-", sum[:4]), sys: &linux{},
	}, nil
}

// Check returns ErrMissing unless iscsid and multipathd are running.
func (m *Manager) Check(ctx context.Context) error {
	_, first := m.sys.files(ctx, iscsid)
	_, second := m.sys.files(ctx, multipathd)
	return errors.Join(first, second)
}

func (m *Manager) bootID() string { return readText(m.root, "/proc/sys/kernel/random/boot_id") }

// did records a change.
func (v *volume) did(format string, args ...any) {
	action := fmt.Sprintf(format, args...)
	v.actions = append(v.actions, action)
	v.log.Info("attachment changed", zap.String("volume", v.Name), zap.String("naa", v.NAA), zap.String("action", action))
}

// Attach attaches a volume, and mounts it if the Spec has a Mount. Repeating it adds what is missing. If the first Attach
// fails, it undoes its changes; if it is canceled or killed, the next Attach continues, or Reconcile undoes them.
func (m *Manager) Attach(ctx context.Context, s Spec) (*Attachment, error) {
	if err := s.validate(); err != nil {
		return nil, err
	}
	if err := m.Check(ctx); err != nil {
		return nil, err
	}
	v, err := m.open(ctx, s.NAA, true)
	if err != nil {
		return nil, err
	}
	defer v.close()
	if err := v.checkEmpty(&s); err != nil {
		return nil, err
	}
	if err := v.clearFor(ctx, &s); err != nil {
		return nil, err
	}
	if err := v.upgradeIface(); err != nil {
		return nil, err
	}
	before := v.record
	if err := v.update(s); err != nil {
		return nil, err
	}
	err = v.protect()
	if err == nil {
		err = v.establish(ctx, v.connectPatiently, s.Mount)
	}
	switch {
	case err == nil:
		return m.Show(s.NAA)
	case ctx.Err() != nil:
	case v.Step == stepAttaching:
		if failed := v.teardown(ctx, false); failed != nil {
			return nil, fmt.Errorf("%w; undoing the attachment also failed: %v", err, failed) //nolint:errorlint // only the cause is to match
		}
	default:
		v.Mount, v.MountDir = before.Mount, before.MountDir
		err = errors.Join(err, v.protect(), v.save())
	}
	return nil, err
}

// clearFor removes whatever the attachment of s must not build on.
func (v *volume) clearFor(ctx context.Context, s *Spec) error {
	v.Name = s.Name
	d := v.multipath()
	foreign := func(o session) bool { return o.target == s.Target && o.iface != v.iface() }
	if !v.known && (slices.ContainsFunc(v.sessions(), foreign) || v.foreignDisk(d) != "") {
		return errorf(ErrConflict, "volume %s is already attached to this host in another way: "+
			`log out of its sessions first (see "iscsiadm -m session -P 3")`, s.Name)
	}
	reusable := v.known && v.sameBinding(s) && !v.Force && !v.stale(&v.record)
	absent := !v.known && d == nil && len(v.own()) == 0
	if reusable || absent {
		return nil
	}
	gone := !v.known && len(v.own()) == 0
	err := v.teardown(ctx, v.Force)
	if errors.Is(err, ErrInUse) && !gone {
		return errorf(ErrStale, "%v. That device is from an earlier binding, and another host may have written to the volume since: "+
			"stop using it, or detach it by force", err)
	}
	if errors.Is(err, ErrInUse) || err == nil && v.multipath() != nil {
		return errorf(ErrInUse, "the old device of volume %s is in use after a detach by force: stop the process that has it open", s.Name)
	}
	return err
}

// stale reports whether a record is from an earlier boot, and not to be restored.
func (m *Manager) stale(r *record) bool {
	return r.Boot != m.bootID() && (!r.Persistent || r.Step != stepAttached)
}

// update writes s to the state file.
func (v *volume) update(s Spec) error {
	if !v.known {
		v.record = record{Boot: v.bootID()}
	}
	if s.Mount == nil {
		s.Mount = v.Mount
	} else if dir := blockdev.Resolve(filepath.Clean(s.Mount.Dir)); dir != v.MountDir {
		if v.ownMount(v.mounts(), v.multipath()) != nil {
			return errorf(ErrConflict, "volume %s is already mounted at %s: detach it first", s.Name, v.Mount.Dir)
		}
		v.MountDir = dir
	}
	s.Persistent = s.Persistent || v.Persistent
	s.Guest = s.Guest || v.Guest
	if s.Mount != nil {
		if err := s.Mount.Validate(s.Shared); err != nil { // an earlier mount may not be shared
			return err
		}
	}
	s.Portals = usablePortals(s.Portals)
	s.Portals = s.Portals[:min(len(s.Portals), portalsMax)]
	v.Spec = s
	if v.Step != stepAttached {
		v.Step = stepAttaching
	}
	return v.save()
}

// establish runs all steps of an attachment. Without a mount that is asked for, it mounts only after a reboot, and never formats.
func (v *volume) establish(ctx context.Context, connect func(context.Context) error, asked *Mount) error {
	v.hurried = true
	if v.Guest {
		if err := v.hideContent(ctx); err != nil {
			return err
		}
	}
	if err := v.claim(ctx); err != nil {
		return err
	}
	if len(v.own()) > 0 { // Persistent or Guest may have changed
		if err := v.configureRecords(); err != nil {
			return err
		}
	}
	if err := connect(ctx); err != nil {
		return err
	}
	d, err := v.assemble(ctx)
	if err != nil {
		return err
	}
	if err := v.restoreQueueing(ctx, d); err != nil {
		return err
	}
	if asked != nil || v.Mount != nil && v.Boot != v.bootID() {
		if err := v.mount(ctx, d, asked != nil && asked.Format); err != nil {
			return err
		}
	}
	v.Step = stepAttached
	v.Boot = v.bootID()
	v.Refused = time.Time{}
	v.Revoked = false
	return v.save()
}

// Detach unmounts and detaches a volume. It needs neither a path nor a state file, and succeeds if the volume is not
// attached. It returns ErrInUse if the device is open, or mounted elsewhere than by Attach.
func (m *Manager) Detach(ctx context.Context, naa string, o DetachOptions) error {
	v, err := m.open(ctx, naa, true)
	if err != nil {
		return err
	}
	defer v.close()
	if err := v.teardown(ctx, o.Force || v.Force); err != nil {
		return err
	}
	if o.Then != nil {
		o.Then()
	}
	return nil
}

// teardown undoes the steps of an attachment, the last first.
func (v *volume) teardown(ctx context.Context, force bool) error {
	d, own := v.multipath(), v.own()
	unattached := !v.known && v.damaged == nil && len(own) == 0
	if unattached && (d == nil || len(d.disks) > 0) {
		return v.deleteRecords(ctx)
	}
	// A device that also has somebody else's paths stays, and only a detach by force takes ours from it.
	foreign := v.foreignDisk(d)
	if foreign != "" && len(own) > 0 && !force {
		return errorf(ErrInUse, "volume %s is in use: %s also has the path %s, which belongs to another login", v.Name, d.path(), foreign)
	}
	if d != nil && foreign == "" {
		if err := v.release(ctx, d, force); err != nil {
			return err
		}
	}
	v.Step, v.Force = stepDetaching, force
	if err := v.saveUnlessFull(); err != nil {
		return err
	}
	if foreign == "" {
		if err := v.editWWIDs(ctx, "-w"); err != nil && !errors.Is(err, ErrMissing) && !exited(err, 1) { // 1: it is not in the list
			return err
		}
		if err := v.removeDevice(ctx, force); err != nil {
			return err
		}
	}
	if err := v.logout(ctx, v.own()); err != nil {
		return err
	}
	if foreign == "" && !force { // multipathd may have created it again, depending on find_multipaths
		if err := v.removeDevice(ctx, false); err != nil {
			return err
		}
	}
	if err := v.deleteRecords(ctx); err != nil {
		return err
	}
	if err := v.unhideContent(); err != nil {
		return err
	}
	if err := v.unprotect(); err != nil {
		return err
	}
	v.did("detached it")
	return v.forget()
}

// release unmounts a device, and checks that nothing else uses it. If it fails, the device still works.
func (v *volume) release(ctx context.Context, d *device, force bool) error {
	name, dir := v.Name, v.MountDir
	err := v.unblocked(ctx, d, func() error { return v.unmount(ctx, d, name, dir, force) })
	if err == nil && !force {
		err = v.checkUnused(ctx, d)
	}
	if err != nil {
		if errors.Is(err, ErrInUse) {
			_ = v.restoreQueueing(ctx, d) // Reconcile tries again
		}
		return err
	}
	if err := v.disableQueueing(ctx, d); err != nil && len(d.disks) > 0 && v.multipath() != nil {
		return err
	}
	return nil
}

// view is the kernel's state at one time.
type view struct {
	sessions []session
	devices  map[string]string
	mounts   []mounted
}

func (m *Manager) view() view { return view{m.sessions(), m.devices(), m.mounts()} }

// Show returns an attachment, or ErrNotAttached. It neither waits for a lock nor sends I/O to the volume.
func (m *Manager) Show(naa string) (*Attachment, error) {
	if err := checkNAA(naa); err != nil {
		return nil, err
	}
	return m.show(m.view(), naa)
}

// List returns all attachments, sorted by name.
func (m *Manager) List() ([]*Attachment, error) {
	naas, err := m.recorded("json")
	if err != nil {
		return nil, err
	}
	out := []*Attachment{}
	now := m.view()
	for _, naa := range naas {
		if a, err := m.show(now, naa); err == nil {
			out = append(out, a)
		} else if !errors.Is(err, ErrNotAttached) {
			return nil, err
		}
	}
	slices.SortStableFunc(out, func(a, b *Attachment) int { return cmp.Compare(a.Name, b.Name) })
	return out, nil
}

func (m *Manager) show(now view, naa string) (*Attachment, error) {
	r, damaged := m.load(naa)
	if errors.Is(damaged, errDamaged) {
		r = &record{Spec: Spec{Name: "naa:" + naa, NAA: naa}}
	} else if damaged != nil {
		return nil, damaged
	}
	a := &Attachment{
		Name: r.Name, NAA: naa, Host: r.Host, Binding: r.Binding, Target: r.Target, Initiator: r.Initiator, Shared: r.Shared,
		Persistent: r.Persistent, Guest: r.Guest, Mounts: []string{}, Paths: []Path{},
	}
	d := m.multipathDevice(now.devices, naa)
	if d != nil {
		a.Device = d.path()
		a.DeviceNumber = d.number
		a.Size = d.size
		for _, at := range m.mountsOf(now.mounts, d) {
			a.Mounts = append(a.Mounts, at.dir)
		}
	}
	at := r.ownMount(now.mounts, d)
	if at != nil {
		a.MountPoint = r.Mount.Dir
		a.FileSystem = at.fsType
	}
	portals := r.candidates()
	for _, s := range m.details(now.sessions, naa) {
		up := s.usable(naa) && d != nil && slices.Contains(d.disks, s.disk)
		a.Paths = append(a.Paths, Path{gatewayOf(portals, s.portal), s.portal, s.disk, up})
	}
	a.State, a.Problem = m.condition(r, a, at)
	if damaged != nil {
		a.State, a.Problem = Failed, damaged.Error()
	}
	return a, nil
}

func (m *Manager) condition(r *record, a *Attachment, at *mounted) (State, string) {
	var down []string
	up, known := map[string]bool{}, map[string]bool{}
	for _, p := range a.Paths {
		if p.Up {
			up[p.Gateway] = true
		} else {
			down = append(down, p.Portal)
		}
	}
	for _, p := range r.Discovered {
		known[p.Gateway] = true
	}
	switch wanted := min(len(known), gatewaysWanted); {
	case m.stale(r):
		return Stale, "the attachment ended with the last reboot"
	case r.Step == stepAttaching:
		return Attaching, "the attach is running, or was interrupted"
	case r.Step == stepDetaching:
		return Detaching, "the detach is running, or was interrupted"
	case r.Revoked:
		return Failed, "access revoked: the volume is no longer bound to this host, so detach it"
	case a.Device == "":
		return Failed, "the multipath device is missing"
	case len(up) == 0:
		return Failed, "no path is up"
	case r.Mount != nil && at == nil:
		return Failed, "it is not mounted at " + r.Mount.Dir
	case at != nil && !r.Mount.readOnly() && slices.ContainsFunc(at.superOptions, isReadOnly):
		return Failed, "the file system has become read-only"
	case len(down) > 0:
		return Degraded, "paths are down: " + strings.Join(down, ", ")
	case len(up) < wanted:
		return Degraded, fmt.Sprintf("it has paths through %d of %d gateways", len(up), wanted)
	}
	return Healthy, ""
}

// isReadOnly reports whether an option of a file system means that it accepts no writes.
func isReadOnly(option string) bool {
	return option == "ro" || option == "emergency_ro" || option == "shutdown"
}
