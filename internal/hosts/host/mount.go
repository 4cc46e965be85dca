package host

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// ownMount returns the mount of a device at the record's mount point, or nil.
func (r *record) ownMount(mounts []mounted, d *device) *mounted {
	if at := mountAt(mounts, r.MountDir); d != nil && at != nil && at.number == d.number {
		return at
	}
	return nil
}

// otherMountBelow returns a mount below a directory that is not of a device's file system, or nil.
func otherMountBelow(mounts []mounted, dir string, d *device) *mounted {
	i := slices.IndexFunc(mounts, func(at mounted) bool { return at.number != d.number && strings.HasPrefix(at.dir, dir+"/") })
	if i < 0 {
		return nil
	}
	return &mounts[i]
}

// mount mounts the volume, unless it is mounted.
func (v *volume) mount(ctx context.Context, d *device, format bool) error {
	want := v.Mount
	mounts := v.mounts()
	below := otherMountBelow(mounts, v.MountDir, d)
	switch at := mountAt(mounts, v.MountDir); {
	case at == nil && below != nil:
		return errorf(ErrConflict, "a mount at %s would hide %s, which is mounted at %s: unmount it, or choose another directory",
			want.Dir, below.source, below.dir)
	case at == nil:
	case at.number != d.number:
		return errorf(ErrConflict, "%s is already mounted at %s: unmount it, or choose another directory", at.source, want.Dir)
	case want.Type != "" && want.Type != at.fsType:
		return errorf(ErrContent, "volume %s has %s, not %s, and is left as it is", v.Name, at.fsType, want.Type)
	case want.readOnly() != slices.Contains(at.options, "ro"):
		return errorf(ErrConflict, "volume %s is already mounted at %s with the option %s", v.Name, want.Dir, at.options[0])
	default:
		return v.checkMount(ctx)
	}
	fsType, err := v.prepare(ctx, d, format)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(v.MountDir, 0o755); err != nil {
		return err
	}
	options := append(slices.Clone(want.Options), "_netdev") // systemd unmounts it before it stops the network
	if fsType == "xfs" {
		options = append(options, "nouuid") // a clone has the UUID of its source
	}
	if v.Shared {
		options = append(options, "norecovery") // even a read-only mount replays the journal
	}
	args := []string{"mount", "-t", fsType, "-o", strings.Join(options, ","), d.path(), v.MountDir}
	if _, err := v.sys.run(ctx, command{args: args, timeout: slowTimeout}); err != nil {
		return err
	}
	if v.ownMount(v.mounts(), d) == nil {
		return fmt.Errorf("mount succeeded, but %s is not mounted at %s", d.path(), want.Dir)
	}
	v.did("mounted it at %s", want.Dir)
	return nil
}

// checkMount fails if the file system has shut down, as XFS does after an I/O error.
func (v *volume) checkMount(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, deviceTimeout)
	defer cancel()
	dir := v.MountDir
	_, err := bounded(ctx, dir, func() (os.FileInfo, error) { return os.Stat(dir) })
	if errors.Is(err, unix.EIO) {
		return errorf(ErrStale, "the file system of volume %s has shut down after an I/O error: detach the volume and attach it again", v.Name)
	}
	return err
}

// mountsOf returns the mounts of a device and its partitions, the lowest first. They include bind mounts of the device file,
// which would lead to the next device that gets its number.
func (m *Manager) mountsOf(mounts []mounted, d *device) []mounted {
	devices, _ := m.holders(d)
	devices = append(devices, d)
	return slices.DeleteFunc(slices.Clone(mounts), func(at mounted) bool {
		return !slices.ContainsFunc(devices, func(d *device) bool {
			return d.number == at.number || at.fsType == "devtmpfs" && at.root == "/"+d.kernel
		})
	})
}

// unmount removes the mounts of a device at dir, or with force all of them, even if they are busy. A mount stays
// if something else is mounted over it or below it.
func (v *volume) unmount(ctx context.Context, d *device, name, dir string, force bool) error {
	mounts := v.mountsOf(v.mounts(), d)
	for _, at := range mounts {
		if !force && at.dir != dir {
			return errorf(ErrInUse, "volume %s is in use: it is mounted at %s", name, at.dir)
		}
	}
	for _, at := range slices.Backward(mounts) {
		now := v.mounts()
		if !slices.ContainsFunc(now, func(o mounted) bool { return o.dir == at.dir && o.number == at.number }) {
			continue // it went with a peer
		}
		if top := mountAt(now, at.dir); top.number != at.number {
			if force {
				continue
			}
			return errorf(ErrInUse, "volume %s is in use: %s is mounted over it at %s", name, top.source, at.dir)
		}
		// -c avoids a look at the mount point, which could hang.
		_, err := v.sys.run(ctx, command{args: []string{"umount", "-c", at.dir}, timeout: slowTimeout})
		const failure = 32 // see mount(8)
		switch {
		case exited(err, failure) && force && otherMountBelow(now, at.dir, d) != nil: // a lazy unmount would take that with it
			syncFS(ctx, at.dir)
			continue
		case exited(err, failure) && force:
			syncFS(ctx, at.dir)
			_, err = v.sys.run(ctx, command{args: []string{"umount", "-c", "-l", at.dir}, timeout: toolTimeout})
		case exited(err, failure):
			return errorf(ErrInUse, `volume %s is in use (see "fuser -vm %s"): %v`, name, at.dir, err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// syncFS writes as much of a busy file system as it can before a forced detach.
func syncFS(ctx context.Context, dir string) {
	ctx, cancel := context.WithTimeout(ctx, deviceTimeout)
	defer cancel()
	_, _ = bounded(ctx, dir, func() (any, error) { // the detach continues in any case
		f, err := os.Open(dir)
		if err != nil {
			return nil, err
		}
		return nil, errors.Join(unix.Syncfs(int(f.Fd())), f.Close())
	})
}

// grow extends the file system that we have mounted to the size of its device.
func (v *volume) grow(ctx context.Context, d *device) error {
	at := v.ownMount(v.mounts(), d)
	if at == nil || slices.Contains(at.options, "ro") {
		return nil
	}
	args := []string{"resize2fs", d.path()}
	if at.fsType == "xfs" {
		args = []string{"xfs_growfs", "-d", at.dir}
	}
	_, err := v.sys.run(ctx, command{args: args, timeout: slowTimeout})
	return err
}
