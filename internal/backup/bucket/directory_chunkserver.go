package bucket

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
)

// chunkserverFile is the file that marks the data directory of a chunkserver.
const chunkserverFile = "CHUNKSERVER"

// checkNoChunkserver refuses to start a bucket in or below the data directory of a chunkserver, unless another file
// system is mounted in between.
func (d *directory) checkNoChunkserver() error {
	var below *syscall.Stat_t
	for dir := blockdev.Resolve(d.path); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		info, err := os.Stat(dir)
		if err != nil {
			continue // the root may not exist yet
		}
		stat := info.Sys().(*syscall.Stat_t)
		if below != nil && below.Dev != stat.Dev {
			break
		}
		below = stat
		if _, err := os.Lstat(filepath.Join(dir, chunkserverFile)); err == nil {
			return noDirectoryError(fmt.Sprintf("%s is the data directory of a chunkserver, so backups in it would take the space of volumes, "+
				"and be lost with that disk: choose a directory on other storage", dir))
		}
	}
	return nil
}
