package proxmox

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/hosts/host"
	"github.com/ashlar-storage/ashlar/internal/hosts/hostcmd"
)

const (
	// linkDir has a directory of links for each storage. The Perl module computes the same paths.
	linkDir = "/dev/ashlar"
	// lockDir has a lock file for each volume, named after the UUID of its device.
	lockDir = "/run/ashlar-proxmox"
	// devicePrefix and a volume's NAA are a path of its device, whatever name multipathd gives that.
	devicePrefix = "/dev/disk/by-id/dm-uuid-mpath-3"

	lockPoll = 50 * time.Millisecond
	// udevTimeout bounds the wait for the path to which a link points.
	udevTimeout = 30 * time.Second
	// tidyTimeout bounds the work that a deactivation can do without.
	tidyTimeout = 20 * time.Second
)

// note marks the storage's bindings. It does not name the machine, so a node that is installed again can use its old ones.
func (s *Storage) note() string { return "Proxmox VE storage " + s.Prefix }

func (s *Storage) host() *hostcmd.Host {
	return &hostcmd.Host{Name: s.Node, Note: s.note(), Manager: s.Manager, Admin: s.Admin}
}

func (s *Storage) link(disk, snapshot string) string {
	if snapshot != "" {
		disk += "@" + snapshot
	}
	return filepath.Join(s.Root, linkDir, s.ID, disk)
}

// linked returns the NAA to which a link points, or "".
func linked(link string) string {
	device, _ := os.Readlink(link) // a missing link points nowhere
	for _, prefix := range []string{devicePrefix, oldDevicePrefix} {
		if naa, ok := strings.CutPrefix(device, prefix); ok {
			return naa
		}
	}
	return ""
}

func (s *Storage) links() []string {
	links, _ := filepath.Glob(s.link("*", "")) // the pattern is valid
	return links
}

// locked runs f while no other process changes the volume's links or attachment for a storage.
func (s *Storage) locked(ctx context.Context, naa string, f func() error) error {
	dir := filepath.Join(s.Root, lockDir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	file, err := os.OpenFile(filepath.Join(dir, "mpath-3"+naa), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // nothing is written
	for {
		if err := unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB); err == nil {
			return f()
		} else if !errors.Is(err, unix.EWOULDBLOCK) {
			return fmt.Errorf("locking %s: %w", file.Name(), err)
		}
		if wait.Sleep(ctx, lockPoll) != nil {
			return errors.New("another task is activating or deactivating the disk on this node: try again when it has finished")
		}
	}
}

// Activate attaches a disk to this node, or its snapshot if that is not empty. Snapshots and templates are read-only.
func (s *Storage) Activate(ctx context.Context, disk, snapshot string) (a *host.Attachment, err error) {
	if err := checkNames(disk, snapshot); err != nil {
		return nil, err
	}
	v, err := s.volume(ctx, disk)
	if err == nil && snapshot != "" {
		v, err = s.reader(ctx, v, snapshot)
	}
	if err != nil {
		return nil, err
	}
	link := s.link(disk, snapshot)
	naa := naaOf(v)
	if old := linked(link); old != "" && old != naa { // another node has deleted or renamed the disk that had this name
		if err := s.detach(ctx, old); err != nil {
			return nil, err
		}
	}
	err = s.locked(ctx, naa, func() (err error) {
		if a, err = s.attach(ctx, link, naa); err != nil {
			return err
		}
		if err := checkLink(ctx, link, a); err != nil {
			return err
		}
		if a.Size < v.GetSize() {
			if a, err = s.Manager.Resize(ctx, naa, v.GetSize()); err != nil {
				return err
			}
		}
		if snapshot != "" || isTemplate(disk) {
			return setReadOnly(a.Device)
		}
		return nil
	})
	return a, err
}

// attach creates a link and its device. The caller holds the lock.
func (s *Storage) attach(ctx context.Context, link, naa string) (*host.Attachment, error) {
	if err := os.MkdirAll(filepath.Dir(link), 0o755); err != nil {
		return nil, err
	}
	if err := os.Symlink(devicePrefix+naa, link); err != nil && linked(link) != naa {
		return nil, err
	}
	a, err := s.host().Attach(ctx, "naa:"+naa, hostcmd.AttachOptions{Shared: true, Guest: true})
	if _, gone := s.Manager.Show(naa); err != nil && errors.Is(gone, host.ErrNotAttached) {
		err = errors.Join(err, s.unlink(naa))
	}
	switch {
	case errors.Is(err, host.ErrStale):
		return nil, fmt.Errorf("%w\nStop the guest on this node, or run: ashlar host detach naa:%s --force", err, naa)
	case errors.Is(err, host.ErrNoPath):
		return nil, fmt.Errorf("%w\nThis node must reach the portals in \"ashlar gateway list\"", err)
	case err == nil && a.State != host.Healthy:
		s.Warn("volume %s is %s: %s", a.Name, a.State, a.Problem)
	}
	return a, err
}

// leadsTo reports whether a link leads to the device of an attachment.
func leadsTo(link string, a *host.Attachment) bool {
	var st unix.Stat_t
	return unix.Stat(link, &st) == nil && fmt.Sprintf("%d:%d", unix.Major(st.Rdev), unix.Minor(st.Rdev)) == a.DeviceNumber
}

func setReadOnly(device string) error {
	f, err := os.Open(device)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // nothing is written
	if err := unix.IoctlSetPointerInt(int(f.Fd()), unix.BLKROSET, 1); err != nil {
		return fmt.Errorf("making %s read-only: %w", device, err)
	}
	return nil
}

// grow enlarges the device of v, if this node has one under its current binding.
func (s *Storage) grow(ctx context.Context, v *metav1.Volume) error {
	a, _ := s.Manager.Show(naaOf(v))
	if a == nil || a.Device == "" || !bound(v, a) {
		return nil
	}
	_, err := s.Manager.Resize(ctx, a.NAA, v.GetSize())
	return err
}

// bound reports whether v still has the binding of an attachment.
func bound(v *metav1.Volume, a *host.Attachment) bool {
	return slices.ContainsFunc(v.GetBindings(), func(b *metav1.Binding) bool { return b.GetNumber() == a.Binding })
}

// Deactivate detaches a disk or its snapshot from this node, and unbinds the node if the cluster can be reached.
func (s *Storage) Deactivate(ctx context.Context, disk, snapshot string) error {
	if err := checkNames(disk, snapshot); err != nil {
		return err
	}
	naa := linked(s.link(disk, snapshot))
	if naa == "" {
		return nil
	}
	var out *hostcmd.Detached
	err := s.locked(ctx, naa, func() (err error) {
		if out, err = s.host().Detach(ctx, "naa:"+naa, false); err != nil {
			return err
		}
		return s.unlink(naa)
	})
	if err != nil {
		return err
	}
	if !out.Unbound {
		s.Warn("disk %s is detached, but may still be bound to this node, which does no harm: %s", disk, out.UnbindError)
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, tidyTimeout)
	defer cancel()
	if snapshot != "" {
		s.dropUnusedReader(ctx, naa)
	}
	s.sweep(ctx)
	return nil
}

// dropUnusedReader deletes a reader unless a node has it. One that stays is deleted with its snapshot.
func (s *Storage) dropUnusedReader(ctx context.Context, naa string) {
	v, err := s.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: "naa:" + naa})
	if err == nil && isReader(v, s.volumeName("snapshot-")) && len(v.GetBindings()) == 0 {
		_, _ = s.Admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: byNAA(v), Now: true}) // refused if it was just bound
	}
}

// sweep detaches the unused devices whose bindings another node has removed.
func (s *Storage) sweep(ctx context.Context) {
	all, _ := s.Manager.List() // the next deactivation tries again
	links := s.links()
	for _, a := range all {
		if a.State != host.Failed || !slices.ContainsFunc(links, func(link string) bool { return linked(link) == a.NAA }) {
			continue
		}
		_ = s.locked(ctx, a.NAA, func() error { // as above
			now, err := s.Manager.Show(a.NAA)
			if err != nil {
				return err
			}
			v, err := s.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: "naa:" + a.NAA})
			if err := except(codes.NotFound, err); err != nil || bound(v, now) {
				return err
			}
			return s.detachLocked(ctx, a.NAA)
		})
	}
}

// detach removes a volume's device and links from this node, unless the device is in use. The binding stays.
func (s *Storage) detach(ctx context.Context, naa string) error {
	return s.locked(ctx, naa, func() error { return s.detachLocked(ctx, naa) })
}

func (s *Storage) detachLocked(ctx context.Context, naa string) error {
	if err := s.Manager.Detach(ctx, naa, host.DetachOptions{}); err != nil {
		return err
	}
	return s.unlink(naa)
}

func (s *Storage) unlink(naa string) error {
	for _, link := range s.links() {
		if linked(link) == naa {
			if err := os.Remove(link); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}
	return nil
}

// checkRelease returns an error if another host may be using v.
func (s *Storage) checkRelease(v *metav1.Volume) error {
	for _, b := range v.GetBindings() {
		unbind := fmt.Sprintf("ashlar volume unbind %s --from %s", v.GetName(), b.GetHost())
		switch {
		case b.GetNote() != s.note():
			return fmt.Errorf("volume %s is bound to %s, and not by this storage: detach it there, or run: %s", v.GetName(), b.GetHost(), unbind)
		case strings.EqualFold(b.GetHost(), s.GuestNode) && !strings.EqualFold(s.GuestNode, s.Node):
			return fmt.Errorf("volume %s is active on node %s, which has its guest: repeat this on that node or, if it is down, run: %s",
				v.GetName(), b.GetHost(), unbind)
		}
	}
	return nil
}

// release detaches v from this node, and fences all nodes.
func (s *Storage) release(ctx context.Context, v *metav1.Volume) error {
	if err := s.checkRelease(v); err != nil {
		return err
	}
	if err := s.detach(ctx, naaOf(v)); err != nil {
		return err
	}
	bindings := v.GetBindings()
	if len(bindings) == 0 { // any unbind also waits for the fence that an interrupted one has begun
		bindings = []*metav1.Binding{{Host: s.Node}}
	}
	for _, b := range bindings {
		_, err := s.Admin.UnbindVolume(ctx, &metav1.UnbindVolumeRequest{
			Volume: byNAA(v), Host: b.GetHost(), Number: b.GetNumber(), Confirmed: new(true), // a node that has failed cannot log out
		})
		if err != nil {
			return status.Errorf(status.Code(err), "unbinding node %s: %s", b.GetHost(), status.Convert(err).Message())
		}
	}
	return nil
}
