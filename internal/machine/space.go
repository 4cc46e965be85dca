package machine

import (
	"golang.org/x/sys/unix"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// systemDisks measures the file systems of some directories, each only once. It omits a directory that does not exist.
func systemDisks(dirs ...string) (out []*metav1.SystemDisk) {
	seen := map[uint64]bool{}
	for _, dir := range dirs {
		var file unix.Stat_t
		var fs unix.Statfs_t
		if unix.Stat(dir, &file) != nil || unix.Statfs(dir, &fs) != nil || seen[file.Dev] {
			continue
		}
		seen[file.Dev] = true
		out = append(out, newSystemDisk(dir, &fs))
	}
	return out
}

// newSystemDisk counts as df does: the blocks that are reserved for root are neither used nor free.
func newSystemDisk(dir string, fs *unix.Statfs_t) *metav1.SystemDisk {
	used := (fs.Blocks - fs.Bfree) * uint64(fs.Bsize)
	free := fs.Bavail * uint64(fs.Bsize)
	if fs.Files > 0 && fs.Ffree == 0 { // no file can be created
		free = 0
	}
	return &metav1.SystemDisk{Dir: dir, Capacity: used + free, Used: used}
}
