package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ashlar-storage/ashlar/internal/hosts/host"
)

// volume is the state of a volume on this node at one moment.
type volume struct {
	id         string
	attachment *host.Attachment // nil if package host has no record
	disk, loop device
	mounts     table // of the whole node
}

func (s *Server) inspect(id string) (*volume, error) {
	v := &volume{id: id}
	return v, s.refresh(v)
}

func (s *Server) refresh(v *volume) (err error) {
	if v.attachment, err = s.host.Show(v.id); err != nil && !errors.Is(err, host.ErrNotAttached) {
		return err
	}
	if v.disk, err = s.kernel.disk(v.id); err != nil {
		return err
	}
	v.loop = device{}
	if v.disk.name != "" {
		if v.loop, err = s.kernel.loop(v.disk); err != nil {
			return err
		}
	}
	v.mounts, err = s.kernel.mounts()
	return err
}

func (v *volume) devices() []device { return []device{v.disk, v.loop} }

// settled reports whether the volume is attached, with no operation of package host unfinished.
func (v *volume) settled() bool {
	a := v.attachment
	return a != nil && (a.State == host.Healthy || a.State == host.Degraded || a.State == host.Failed)
}

// nodeIn is where a raw block volume is staged.
func (v *volume) nodeIn(staging string) string { return filepath.Join(staging, v.id) }

// at returns the volume's mount at a staging or target path.
func (v *volume) at(path string) (entry, bool) {
	for _, p := range []string{path, v.nodeIn(path)} {
		if e, ok := v.mounts.at(p); ok && e.of(v.devices()...) {
			return e, true
		}
	}
	return entry{}, false
}

// targets returns the volume's mounts outside its staging path.
func (v *volume) targets(staging string) table {
	return v.mounts.others(v.devices(), staging, v.nodeIn(staging))
}

// readOnly reports whether one of the volume's mounts refuses writes.
func (v *volume) readOnly(e entry) bool { return e.of(v.loop) || !e.isNode() && e.readOnly() }

// failed reports whether a mount is of a file system that has given up after errors.
func (s *Server) failed(e entry) bool {
	return !e.isNode() && (e.aborted() || s.kernel.shutDown(e))
}

// readOnlyDevice returns the volume's loop device, which it creates if necessary.
func (s *Server) readOnlyDevice(v *volume) (d device, err error) {
	if v.loop.name == "" {
		v.loop, err = s.kernel.addLoop(v.disk)
	}
	return v.loop, err
}

// unmount removes the mounts of the volume and of removed devices from a path. It reports whether something else is mounted there.
func (s *Server) unmount(v *volume, path string) (occupied bool, err error) {
	for range len(v.mounts) + 1 {
		e, ok := v.mounts.at(path)
		if !ok || !e.of(v.devices()...) && !e.isRemovedNode() {
			return ok, nil
		}
		if err := s.kernel.unmount(path); err != nil {
			return false, err
		}
		if !e.isNode() {
			_ = s.kernel.unmarkRemote(path) // a mark without a mount has no effect
		}
		if v.mounts, err = s.kernel.mounts(); err != nil {
			return false, err
		}
	}
	return false, fmt.Errorf("%s is mounted again after each unmount", path)
}

// claim prepares a path for a mount, as an empty file or as a directory. It never mounts over something else.
// The kubelet creates the parent. If that is missing, the path is inside the driver's container, where no pod would see the mount.
func (s *Server) claim(v *volume, path string, file bool) error {
	occupied, err := s.unmount(v, path)
	if err != nil {
		return err
	}
	if occupied {
		return occupiedError(v, path)
	}
	stat, err := os.Lstat(path)
	isFile := err == nil && stat.Mode().IsRegular()
	isDir := err == nil && stat.IsDir()
	switch {
	case file && isFile, !file && isDir:
		return nil
	case err == nil && stat.Mode()&fs.ModeSymlink != 0:
		return status.Errorf(codes.FailedPrecondition, "%s is a symbolic link", path)
	case err == nil:
		if err := removeEmpty(path); err != nil {
			return err
		}
	}
	if file {
		err = os.WriteFile(path, nil, 0o600)
	} else {
		err = os.Mkdir(path, 0o750)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return status.Errorf(codes.FailedPrecondition, "the driver cannot see the kubelet's directory %s: set the chart's value kubeletDir "+
			"to the kubelet's root directory, exactly as that path begins", filepath.Dir(path))
	}
	return err
}

func occupiedError(v *volume, path string) error {
	e, _ := v.mounts.at(path)
	return status.Errorf(codes.FailedPrecondition, "%s is a mount point of %s, not of this volume: unmount it on the node", path, e.Source)
}

// release undoes claim. It leaves the mount of anything else alone.
func (s *Server) release(v *volume, path string) error {
	if occupied, err := s.unmount(v, path); err != nil || occupied {
		return err
	}
	return removeEmpty(path)
}

func removeEmpty(path string) error {
	stat, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) {
		return nil
	}
	if err != nil {
		return err
	}
	if stat.IsDir() || stat.Mode().IsRegular() && stat.Size() == 0 {
		if err := os.Remove(path); !errors.Is(err, unix.ENOTEMPTY) {
			return err
		}
	}
	return status.Errorf(codes.FailedPrecondition, "%s has data on the node's own disk, not on the volume: save or remove it", path)
}

// loopCloseMax limits the wait for udev to close a loop device.
const loopCloseMax = 10 * time.Second

// detach removes the volume's devices. The caller has unmounted their nodes.
func (s *Server) detach(ctx context.Context, v *volume, force bool) error {
	if v.loop.name != "" {
		if err := s.kernel.removeLoop(v.loop); err != nil {
			return err
		}
	}
	for end := time.Now().Add(loopCloseMax); v.loop.name != "" && !force && time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		var err error
		if v.loop, err = s.kernel.loop(v.disk); err != nil {
			return err
		}
	}
	if err := s.host.Detach(ctx, v.id, host.DetachOptions{Force: force}); err != nil {
		return err
	}
	return s.refresh(v)
}
