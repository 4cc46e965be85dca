package disks

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/internal/machine/systemd"
)

// The user of the service owns the directories of the disks, and sometimes their parents. That user can replace names in
// them at any time, so root changes such a directory only through a descriptor from openDiskDir.

// openDiskDir opens the directory that systemd.ResolveSafely finds.
func openDiskDir(dir string) (*os.File, error) {
	resolved, err := systemd.ResolveSafely(dir)
	if err != nil {
		return nil, err
	}
	f, err := os.OpenFile(resolved, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	if opened, err := os.Readlink(descriptorPath(f)); err != nil || opened != resolved {
		return nil, errors.Join(fmt.Errorf("%s was replaced while it was opened: run the command again", dir), err, f.Close())
	}
	return f, nil
}

// descriptorPath returns a path that leads to an open file, whatever becomes of its name.
func descriptorPath(f *os.File) string { return fmt.Sprintf("/proc/self/fd/%d", f.Fd()) }

// Erase deletes the data in a directory if expendable accepts its present owner.
func Erase(dir string, expendable func(chunkserver.DirOwner) bool) error {
	f, err := openDiskDir(dir)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // a directory
	owner, err := chunkserver.ReadDir(descriptorPath(f))
	if err == nil && owner.ID != 0 && expendable(owner) {
		err = chunkserver.EraseDir(descriptorPath(f))
	}
	if err != nil {
		return fmt.Errorf("cannot delete the data in %s: %w", dir, err)
	}
	return nil
}

// chownTree durably gives a data directory to a user, whose id may differ on the machine that the disk comes from. It
// leaves out hard links, which no chunkserver creates.
func chownTree(dir string, uid, gid int) error {
	if uid < 0 {
		return nil
	}
	f, err := openDiskDir(dir)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // a directory
	root, err := os.OpenRoot(descriptorPath(f))
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }() // a directory
	changed := false
	err = fs.WalkDir(root.FS(), ".", func(name string, e fs.DirEntry, err error) error {
		if name == "lost+found" && e.IsDir() {
			return fs.SkipDir
		}
		var info fs.FileInfo
		if err == nil {
			info, err = root.Lstat(name)
		}
		if err == nil && int(fileStat(info).Uid) != uid && (info.IsDir() || fileStat(info).Nlink == 1) {
			changed = true
			err = root.Lchown(name, uid, gid)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil // its chunkserver is running
		}
		return err
	})
	if err != nil || !changed {
		return err
	}
	return unix.Syncfs(int(f.Fd()))
}
