package disks

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
)

// Mount mounts a disk of the table, which Scan has found on a device. An encrypted disk is opened with its key file or, if that
// fails, with h.Source.
func (h Host) Mount(ctx context.Context, e Entry, d Device) error {
	device := d.node.Path
	if e.Encrypted {
		local := h
		local.Source = nil
		var err error
		device, err = local.attach(ctx, d.node, e.UUID)
		if err != nil && h.Source != nil {
			device, err = h.attach(ctx, d.node, e.UUID)
		}
		if err != nil {
			return err
		}
	}
	if err := mountXFS(device, e.Dir); err != nil {
		return fmt.Errorf("cannot mount %s: %w. %s", d.Path, err, mountAdvice(err))
	}
	return nil
}

// mountAdvice returns a sentence, without its full stop, for an error of mountXFS.
func mountAdvice(err error) string {
	if errors.Is(err, unix.EINVAL) {
		return "See dmesg for the reason. If it names unknown features, the disk is intact and needs a newer kernel"
	}
	return "See dmesg for the reason"
}

// mountXFS mounts a file system for a chunkserver. The mount point belongs to root, so the service cannot write to it while the
// disk is missing.
func mountXFS(device, point string) error {
	if err := makeDiskDir(point); err != nil {
		return err
	}
	return unix.Mount(device, point, "xfs", unix.MS_NOATIME|unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "")
}

// DetachPulled unmounts a disk whose device the kernel has removed, and reports whether it has. The file system ends, and the disk
// can be mounted again, when its chunkserver has exited.
func (h Host) DetachPulled(e Entry) (bool, error) {
	mounts, err := h.sys.Mounts()
	if err != nil {
		return false, err
	}
	m := mounts.Of(e.Dir)
	if m.Point != e.Dir || m.Type != "xfs" || !h.isGone(m.Number) {
		return false, nil
	}
	err = Detach(e)
	return err == nil, err
}

// Detach unmounts a disk that may be in use. Until its file system has ended, Scan finds the device busy. So the next mount
// reads everything from the device, and nothing from a cache that a failed sync has left.
func Detach(e Entry) error {
	err := unix.Unmount(e.Dir, unix.MNT_DETACH)
	if err != nil && !errors.Is(err, unix.EINVAL) { // systemd may have been faster
		return fmt.Errorf("cannot unmount %s: %w", e.Dir, err)
	}
	return nil
}

// HasShutDown reports whether XFS has given up a mounted disk, as it does after an I/O error in its log or metadata. Only
// then does it refuse the attributes of its root, which are in memory.
func HasShutDown(e Entry) bool {
	var st unix.Stat_t
	return errors.Is(unix.Stat(e.Dir, &st), unix.EIO)
}

// CheckReadable reads the beginning of a file system's device, given by its MAJOR:MINOR. It blocks while the device hangs.
func (h Host) CheckReadable(number string) error {
	d, err := h.sys.ByNumber(number)
	if err != nil {
		return err
	}
	_, err = readStart(d, headerBytes)
	return err
}

// isGone reports whether the kernel has removed a device, or the disk below the mapping of an encrypted one.
func (h Host) isGone(number string) bool {
	d, err := h.sys.ByNumber(number)
	if errors.Is(err, fs.ErrNotExist) {
		_, err = h.sys.Devices() // without sysfs, every device would seem gone
		return err == nil
	}
	if err != nil || mappingUUID(d.Path) == "" {
		return false
	}
	return !slices.ContainsFunc(d.Members, func(name string) bool {
		_, err := h.sys.Device(name)
		return !errors.Is(err, fs.ErrNotExist)
	})
}

// Forget unmounts the directory of a stopped chunkserver and takes it out of the table, if ashlar has mounted it. An encrypted disk
// is closed, and its key file is deleted. It erases nothing, and works if the disk has failed or is missing.
//
// The empty mount point stays, so that Find still accepts it from a script that removes the disk.
func (h Host) Forget(ctx context.Context, dir string) error {
	t, err := h.ReadTable()
	if err != nil {
		return err
	}
	e, listed := t.find(func(e Entry) bool { return e.Dir == dir })
	if !listed {
		return nil
	}
	mounts, err := h.sys.Mounts()
	if err != nil {
		return err
	}
	if mounts.Of(dir).Point == dir {
		if err := unmount(dir); err != nil {
			return err
		}
	}
	if e.Encrypted {
		if err := h.detach(ctx, e.UUID); err != nil {
			return err
		}
	}
	return h.unlist(dir)
}

// Release is Forget on behalf of an administrator. The machine does not add the disk again by itself while it stays plugged in.
func (h Host) Release(ctx context.Context, dir string) error {
	t, err := h.ReadTable()
	if err != nil {
		return err
	}
	mounts, err := h.sys.Mounts()
	if err != nil {
		return err
	}
	if e, listed := t.find(func(e Entry) bool { return e.Dir == dir }); listed && mounts.Of(dir).Point == dir {
		if err := h.SetIgnored(e.UUID, true); err != nil {
			return err
		}
	}
	if err := h.Forget(ctx, dir); err != nil {
		return err
	}
	if h.mountNumber(dir) != 0 {
		_ = os.Remove(dir) // only if it is empty, and nothing is mounted there
	}
	return nil
}

// unmount succeeds if systemd was faster.
func unmount(dir string) error {
	if err := unix.Unmount(dir, 0); err != nil && !errors.Is(err, unix.EINVAL) {
		return fmt.Errorf("cannot unmount %s: %w. Stop the processes that use it (fuser -vm %s), and run the command again", dir, err, dir)
	}
	return nil
}

// Place is where a data directory is now.
type Place struct {
	// Missing means that its file system is not mounted. Nothing else is set then.
	Missing bool
	// Number is the MAJOR:MINOR of the file system.
	Number string
	// Device is the path of the block device. For a disk that ashlar has encrypted, it is the disk and not its mapping.
	Device string
	Drives []blockdev.Drive
}

// Locate returns the places of data directories. Unlike Inspect, it does not read the disks.
func (h Host) Locate(dirs []string) (map[string]Place, error) {
	mounts, err1 := h.sys.Mounts()
	x, err2 := h.readExpected()
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	places := map[string]Place{}
	for _, dir := range dirs {
		resolved := blockdev.Resolve(dir)
		m := mounts.Of(resolved)
		if x.missing(resolved, m) != "" {
			places[dir] = Place{Missing: true}
			continue
		}
		place := Place{Number: m.Number}
		if d, ok := h.sys.DeviceOf(m); ok {
			place.Device = h.outer(d).Path
			place.Drives = h.sys.Describe(d).Drives
		}
		places[dir] = place
	}
	return places, nil
}
