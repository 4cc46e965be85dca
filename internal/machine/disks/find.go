package disks

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
)

// Found is a disk with the data of a chunkserver.
type Found struct {
	// Path is a device or a directory, as --disk takes it.
	Path string
	chunkserver.DirOwner
	UUID [16]byte
}

// Identify returns those of some devices and directories that hold the data of a chunkserver. It leaves out what it
// cannot read: Check reports that.
func (h Host) Identify(ctx context.Context, paths []string) (found []Found) {
	for _, path := range paths {
		d := Found{Path: path}
		// After a power cut, a recent identity may be only in the log of the file system.
		for _, replay := range []bool{false, true} {
			if err := h.Read(ctx, path, replay, d.readIdentity); err == nil && d.ID != 0 {
				found = append(found, d)
				break
			}
		}
	}
	return found
}

func (d *Found) readIdentity(dir string) (err error) {
	if d.DirOwner, err = chunkserver.ReadDir(dir); err != nil {
		return err
	}
	d.UUID, err = chunkserver.ReadUUID(dir)
	return err
}

// Search searches the machine for the data of chunkservers: on the unused devices that ashlar has formatted, and in
// the top two levels of the mounted disks.
func (h Host) Search(ctx context.Context) []Found {
	var paths []string
	devices, _ := h.freeDevices(ctx) // the administrator can still name the disks
	for _, d := range devices {
		if d.Formatted {
			paths = append(paths, d.Path)
		}
	}
	mounts, _ := h.sys.Mounts() // likewise
	var seen []fs.FileInfo
	for _, m := range mounts {
		device, onDevice := h.sys.DeviceOf(m)
		if !onDevice && m.Type != "zfs" {
			continue
		}
		for _, dir := range dataDirs(m) {
			info, err := os.Stat(dir)
			if err != nil || slices.ContainsFunc(seen, func(o fs.FileInfo) bool { return os.SameFile(o, info) }) {
				continue
			}
			seen = append(seen, info)
			if onDevice && h.ownMount(mounts, device) == dir { // an interrupted setup may not have listed it in the table
				dir = h.outer(device).Path
			}
			paths = append(paths, dir)
		}
	}
	return h.Identify(ctx, paths)
}

// dataDirs returns the mount point, or else its subdirectories, if they have the identity of a chunkserver. It returns
// even if the disk does not respond.
func dataDirs(m blockdev.Mount) []string {
	done := make(chan []string, 1)
	go func() { // on a disk that hangs, it ends with the process
		dirs := []string{m.Point}
		entries, _ := os.ReadDir(m.Point) // it may be a file
		for _, e := range entries {
			if e.IsDir() {
				dirs = append(dirs, filepath.Join(m.Point, e.Name()))
			}
		}
		done <- slices.DeleteFunc(dirs, func(dir string) bool {
			owner, err := chunkserver.ReadDir(dir)
			return err != nil || owner.ID == 0
		})
	}()
	select {
	case dirs := <-done:
		return dirs
	case <-time.After(inspectTimeout):
		return nil
	}
}

// Read calls f with a directory that shows a disk. A device must be one that ashlar has formatted. Unless it is
// mounted, it gets a read-only mount that is in no mount table, as from mountHidden.
func (h Host) Read(ctx context.Context, path string, replay bool, f func(dir string) error) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if info.Mode().Type() != fs.ModeDevice {
		return f(path)
	}
	d := Planned{Path: path}
	if d.device, err = h.device(info); err != nil {
		return err
	}
	mounts, err := h.sys.Mounts()
	if err != nil {
		return err
	}
	c, mounted, err := h.examine(ctx, mounts, &d)
	switch {
	case err != nil:
		return err
	case mounted != "":
		return f(mounted)
	case c.uuid == "":
		return fmt.Errorf("%s has no file system", path)
	}
	return h.withFileSystem(ctx, d.device, c, func(device string) error {
		dir, release, err := mountHidden(device, replay)
		if err != nil {
			return fmt.Errorf("cannot read %s: %w. See dmesg for the reason", path, err)
		}
		defer release()
		return f(dir)
	})
}
