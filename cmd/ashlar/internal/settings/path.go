package settings

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
)

// dirKey is the key of a daemon's data directory.
const dirKey = "dir"

// pathKey matches the keys whose value is a path.
var pathKey = regexp.MustCompile(`(^|[-.])(dir|file|ca|cert|key)$`)

// checkPath refuses a path that only a shell would understand, and a data directory that cannot be one.
func checkPath(key, path string) error {
	if !pathKey.MatchString(key) || path == "" {
		return nil
	}
	const mount = "give a directory on a mounted disk, such as /srv/disk-1/ashlar"
	info, err := os.Stat(path)
	switch {
	case err != nil && strings.ContainsAny(path[:1], "~$"): // if it exists under that name, it may have data
		return fmt.Errorf("%q begins with %s, which only a shell expands: write the full path", path, path[:1])
	case key != dirKey:
		return nil
	case err == nil && info.Mode()&fs.ModeDevice != 0, err != nil && inDev(path):
		return fmt.Errorf("%q names a device, not a directory: %s", path, mount)
	case err == nil && !info.IsDir():
		return fmt.Errorf("%q is a file, not a directory: %s", path, mount)
	case errors.Is(err, syscall.ENOTDIR):
		return fmt.Errorf("%q is below a file: %s", path, mount)
	}
	return nil
}

// inDev reports whether a path that does not exist would be created in the file system of /dev, which is in memory.
func inDev(path string) bool {
	var dev, parent syscall.Stat_t
	if path = filepath.Clean(path); !strings.HasPrefix(path, "/dev/") || strings.HasPrefix(path, "/dev/shm/") || syscall.Stat("/dev", &dev) != nil {
		return false
	}
	for syscall.Stat(path, &parent) != nil && path != "/" {
		path = filepath.Dir(path)
	}
	return parent.Dev == dev.Dev
}
