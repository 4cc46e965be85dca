package worker

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
)

var errSystemDisk = errors.New("is on the system disk of this machine, so the backups would fill that disk, and be lost with it: " +
	"mount other storage there, or use S3. To use it anyway, add --force on the command line")

// checkNotOnSystemDisk refuses a directory that shares a file system or a drive with the operating system or the metadata. A
// bucket passes.
func checkNotOnSystemDisk(system blockdev.System, url string) error {
	if !filepath.IsAbs(url) {
		return nil
	}
	mounts, err := system.Mounts()
	if err != nil {
		return err
	}
	// storage names the file system of a path, and the drives below that.
	storage := func(path string) []string {
		m := mounts.Of(blockdev.Resolve(path))
		names := []string{m.Number}
		if device, ok := system.DeviceOf(m); ok {
			for _, drive := range system.Below(device) {
				names = append(names, drive.Name)
			}
		}
		return names
	}
	own := slices.Concat(storage("/"), storage("/var/lib"))
	if slices.ContainsFunc(storage(url), func(name string) bool { return slices.Contains(own, name) }) {
		return fmt.Errorf("%s %w", url, errSystemDisk)
	}
	return nil
}
