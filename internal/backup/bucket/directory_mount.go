package bucket

import (
	"fmt"
	"os"
	"syscall"

	"github.com/ashlar-storage/ashlar/internal/base/action"
)

// checkMounted refuses to write below the mount point of a file system that is not mounted. Reads are not checked, so
// that backups which were written there can be restored. One success is enough, because checkDevice notices a change.
func (d *directory) checkMounted() error {
	if d.mounted.Load() {
		return nil
	}
	if point, file := d.system.Unmounted(d.path); point != "" {
		return noDirectoryError(fmt.Sprintf("%s lists a file system at %s, but it is not mounted: mount it (mount %s), or remove that entry",
			file, point, action.QuoteUnless(point, "_./@:+-")))
	}
	d.mounted.Store(true)
	return nil
}

// checkDevice requires the root to stay on the file system on which this bucket first used it. The directory below a
// mount point may have files too, and must not get a part of a backup.
func (d *directory) checkDevice(root *os.Root) error {
	info, err := root.Stat(".")
	if err != nil {
		return err
	}
	device := info.Sys().(*syscall.Stat_t).Dev
	d.device.CompareAndSwap(nil, &device)
	if *d.device.Load() != device {
		return noDirectoryError("the file system of " + d.path + " was unmounted or replaced while it was in use; check that it is mounted, and try again")
	}
	return nil
}
