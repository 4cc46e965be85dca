package setup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// dataFreeMin is the free space that etcd and the metaserver need at the start, in bytes.
const dataFreeMin = 512 << 20

// checkUnused returns an error if a machine that is not set up has the keys or the data of daemons.
func checkUnused(cfg *machine.Config) error {
	found := slices.DeleteFunc([]string{
		filepath.Join(cfg.IdentityDir, "machine.pem"), trust.SealKeyFile(cfg.IdentityDir),
		cfg.EtcdDir(), filepath.Join(cfg.Dir, "metaserver"), filepath.Join(cfg.Dir, "chunkserver"),
	}, func(path string) bool { return !holdsData(path) })
	if len(found) == 0 {
		return nil
	}
	return fmt.Errorf(`%s shows that ashlar has run on this machine: start those daemons and run "ashlar setup --adopt" to keep them, `+
		"or move the contents of %s away to start over", found[0], cfg.Dir)
}

// hasDaemonData reports whether daemons have stored data in the directory of the service. A setup that has not written
// machine.yaml has started none, so the data is not its own.
func hasDaemonData(cfg *machine.Config) bool {
	return hasEtcdData(cfg) || holdsData(filepath.Join(cfg.Dir, "metaserver")) || holdsData(filepath.Join(cfg.Dir, "chunkserver"))
}

// hasEtcdData reports whether etcd has run. Setup itself creates only files in its directory.
func hasEtcdData(cfg *machine.Config) bool {
	entries, _ := os.ReadDir(cfg.EtcdDir()) // it may not exist
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.IsDir() && e.Name() != "lost+found" })
}

// holdsData reports whether a path is a file, or a directory that is not empty.
func holdsData(path string) bool {
	entries, err := os.ReadDir(path)
	if err != nil {
		return errors.Is(err, unix.ENOTDIR)
	}
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != "lost+found" })
}

// checkDataDir checks the file system that has, or will have, the directory of the service.
func checkDataDir(dir string) error {
	var disk unix.Statfs_t
	at := dir
	for ; unix.Statfs(at, &disk) != nil; at = filepath.Dir(at) {
		if at == filepath.Dir(at) {
			return nil // a fault is reported when it occurs
		}
	}
	switch free := disk.Bavail * uint64(disk.Bsize); {
	case disk.Flags&unix.ST_RDONLY != 0:
		return fmt.Errorf("%s is read-only, but the machine stores its metadata in %s: mount a writable file system there", at, dir)
	case free < dataFreeMin:
		return fmt.Errorf("%s has %s free, but the metadata in %s needs %s: free up space, or mount another file system there",
			at, format.Size(free), dir, format.Size(dataFreeMin))
	}
	return nil
}

// removedDisks returns the directories whose chunkservers the cluster has removed, which can never register again. It
// fails unless they may be erased.
func removedDisks(p *disks.Plan, cluster *metav1.CheckJoinReply, erase bool) (dirs []string, err error) {
	for _, d := range p.Disks {
		switch {
		case !slices.Contains(cluster.GetRemovedChunkservers(), d.Chunkserver):
		case !erase:
			return nil, fmt.Errorf("%s holds the outdated data of chunkserver %d, which the cluster has removed and cannot use again: "+
				"use another disk or, once you have checked your volumes, add --erase to delete that data", d.Path, d.Chunkserver)
		default:
			dirs = append(dirs, d.Dir)
		}
	}
	return dirs, nil
}

// removeDirs durably removes directories with their contents. A mount point stays, empty.
func removeDirs(dirs ...string) error {
	for _, dir := range dirs {
		if _, err := os.Lstat(dir); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		err := os.RemoveAll(dir)
		if errors.Is(err, unix.EBUSY) && !holdsData(dir) {
			err = atomicfile.SyncDir(dir)
		}
		if err = errors.Join(err, atomicfile.SyncDir(filepath.Dir(dir))); err != nil {
			return err
		}
	}
	return nil
}
