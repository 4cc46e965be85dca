package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
	"k8s.io/mount-utils"

	"github.com/ashlar-storage/ashlar/internal/hosts/host"
)

var (
	fakeDisk = device{"dm-3", unix.Mkdev(254, 3)}
	fakeLoop = device{"loop1", unix.Mkdev(7, 1)}
	errCrash = errors.New("the driver was killed")
)

// machine is the kernel and package host of a node with one volume. Paths are real, and mounts are not. It checks
// invariants 3 to 5, and 9.
type machine struct {
	t          *testing.T
	table      table
	attachment *host.Attachment
	hasDisk    bool
	hasLoop    bool
	// open means that a process has the disk open.
	open bool
	// marked are the paths that have the option _netdev from markRemote.
	marked []string
	// changes lists what was done. before is called before each change, and can fail it.
	changes []string
	before  func(change string) error
}

func (m *machine) do(change string) error {
	if m.before != nil {
		if err := m.before(change); err != nil {
			return err
		}
	}
	m.changes = append(m.changes, change)
	return nil
}

func (m *machine) add(d device, path, fsType string, readOnly bool) {
	if _, err := os.Stat(path); err != nil {
		m.t.Errorf("mount point: %v", err)
	}
	if _, ok := m.table.at(path); ok {
		m.t.Errorf("mounted over %s", path)
	}
	e := entry{mount.MountInfo{
		ID: 2, ParentID: 1, Major: int(unix.Major(d.number)), Minor: int(unix.Minor(d.number)), Root: "/", MountPoint: path, FsType: fsType,
	}}
	if fsType == "devtmpfs" {
		e.Major = 0
		e.Minor = 5
		e.Root = "/" + d.name
	}
	if readOnly {
		e.MountOptions = []string{"ro"}
	}
	m.table = append(m.table, e)
}

func (m *machine) mounts() (table, error) { return slices.Clone(m.table), nil }

func (m *machine) disk(string) (d device, _ error) {
	if m.hasDisk {
		d = fakeDisk
	}
	return d, nil
}

func (m *machine) loop(device) (d device, _ error) {
	if m.hasLoop {
		d = fakeLoop
	}
	return d, nil
}

func (m *machine) size(device) (int64, error) { return 1 << 30, nil }
func (m *machine) shutDown(entry) bool        { return false }
func (m *machine) growLoop(device) error      { return m.do("grow loop") }

func (m *machine) statfs(string) (unix.Statfs_t, error) {
	return unix.Statfs_t{Bsize: 1024, Blocks: 100, Bfree: 30, Bavail: 20, Files: 10, Ffree: 4}, nil
}

func (m *machine) bind(source, target string, readOnly bool) error {
	if err := m.do("bind"); err != nil {
		return err
	}
	switch e, ok := m.table.at(source); {
	case ok:
		if !slices.Contains(m.marked, target) {
			m.t.Errorf("the node takes %s for a local file system", target)
		}
		m.add(device{number: unix.Mkdev(uint32(e.Major), uint32(e.Minor))}, target, e.FsType, readOnly || e.readOnly())
	case source == fakeDisk.path() && m.hasDisk:
		m.add(fakeDisk, target, "devtmpfs", false)
	case source == fakeLoop.path() && m.hasLoop:
		m.add(fakeLoop, target, "devtmpfs", false)
	default:
		m.t.Errorf("%s is bound, and is not the volume", source)
	}
	return nil
}

func (m *machine) mount(_ context.Context, d device, dir, fsType string, options []string) error {
	err := m.do("mount")
	if err == nil {
		m.add(d, dir, fsType, slices.Contains(options, "ro"))
	}
	return err
}

func (m *machine) unmount(path string) error {
	err := m.do("unmount")
	if err == nil {
		m.table = slices.DeleteFunc(m.table, func(e entry) bool { return e.MountPoint == path })
	}
	return err
}

func (m *machine) markRemote(_, target string) error {
	m.marked = append(m.marked, target)
	return nil
}

func (m *machine) unmarkRemote(target string) error {
	m.marked = slices.DeleteFunc(m.marked, func(path string) bool { return path == target })
	return nil
}

func (m *machine) addLoop(device) (device, error) {
	if err := m.do("add loop"); err != nil {
		return device{}, err
	}
	if m.hasLoop {
		m.t.Error("a second loop device")
	}
	m.hasLoop = true
	return fakeLoop, nil
}

func (m *machine) removeLoop(device) error {
	err := m.do("remove loop")
	if len(m.table.others([]device{fakeLoop})) > 0 {
		m.t.Error("the loop device is removed while it is mounted")
	}
	m.hasLoop = err != nil
	return err
}

func (m *machine) Check(context.Context) error { return nil }
func (m *machine) Run(ctx context.Context)     { <-ctx.Done() }

func (m *machine) Show(string) (*host.Attachment, error) {
	if m.attachment == nil {
		return nil, host.ErrNotAttached
	}
	a := *m.attachment
	return &a, nil
}

func (m *machine) List() (list []*host.Attachment, _ error) {
	if m.attachment != nil {
		list = append(list, m.attachment)
	}
	return list, nil
}

func (m *machine) Attach(ctx context.Context, s host.Spec) (*host.Attachment, error) {
	if err := cmp.Or(m.do("attach"), ctx.Err()); err != nil {
		return nil, err
	}
	if m.hasDisk && (m.attachment == nil || m.attachment.Binding != s.Binding) {
		return nil, host.ErrStale
	}
	if s.CHAP.Secret != testSecret {
		m.t.Errorf("attached with the secret %q", s.CHAP.Secret)
	}
	m.hasDisk = true
	m.attachment = &host.Attachment{NAA: s.NAA, Binding: s.Binding, Guest: s.Guest, State: host.Attaching, DeviceNumber: "254:3"}
	if s.Mount != nil {
		if _, ok := m.table.at(s.Mount.Dir); !ok {
			if err := m.mount(ctx, fakeDisk, s.Mount.Dir, cmp.Or(s.Mount.Type, "ext4"), s.Mount.Options); err != nil {
				return nil, err
			}
		}
		m.attachment.MountPoint = s.Mount.Dir
	}
	if err := m.do("record"); err != nil {
		return nil, err
	}
	m.attachment.State = host.Healthy
	return m.attachment, nil
}

func (m *machine) Detach(_ context.Context, _ string, o host.DetachOptions) error {
	if err := m.do(fmt.Sprint("detach ", o.Force)); err != nil {
		return err
	}
	for _, e := range m.table.others([]device{fakeDisk}) {
		if e.isNode() {
			m.t.Errorf("the disk is removed while its node is at %s", e.MountPoint)
		}
		if !o.Force && (m.attachment == nil || e.MountPoint != m.attachment.MountPoint) {
			return host.ErrInUse
		}
	}
	if !o.Force && (m.open || m.hasLoop) {
		return host.ErrInUse
	}
	m.table = slices.DeleteFunc(m.table, func(e entry) bool { return e.of(fakeDisk) })
	m.attachment = nil
	m.hasDisk = m.open
	return nil
}

func (m *machine) Resize(context.Context, string, uint64) (*host.Attachment, error) {
	return m.attachment, m.do("resize")
}
