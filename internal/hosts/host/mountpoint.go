package host

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
)

// protection is the state of the bare directory below a persistent mount. That directory is immutable, so that services
// which start while the volume is absent cannot write to the system disk instead.
type protection struct {
	// Dir is set before the directory is changed.
	Dir string `json:"dir"`
	// Keep means that it was immutable before.
	Keep bool `json:"keep,omitempty"`
	Done bool `json:"done,omitempty"`
}

// persistentDir returns the mount point that has to be protected, or "".
func (r *record) persistentDir() string {
	if !r.Persistent || r.Mount == nil {
		return ""
	}
	return r.MountDir
}

// protected reports whether protect has nothing left to do in this boot.
func (r *record) protected() bool {
	return r.Protection.Dir == r.persistentDir() && (r.Protection.Done || r.Protection.Dir == "")
}

// openBare opens a directory, and not what is mounted on it.
func (v *volume) openBare(dir string) (*os.File, error) {
	if mountAt(v.mounts(), dir) != nil {
		return v.sys.openCovered(dir)
	}
	return os.Open(dir)
}

// checkEmpty refuses a new persistent mount over files. They would stay writable, and be taken for the volume's.
func (v *volume) checkEmpty(s *Spec) error {
	next := v.record
	if !v.known {
		next = record{}
	}
	before := next.persistentDir()
	next.Persistent = next.Persistent || s.Persistent
	if s.Mount != nil {
		next.Mount, next.MountDir = s.Mount, blockdev.Resolve(filepath.Clean(s.Mount.Dir))
	}
	dir := next.persistentDir()
	if dir == "" || dir == before {
		return nil
	}
	f, err := v.openBare(dir)
	if err != nil {
		return nil // protect creates a missing directory, and reports other errors
	}
	defer f.Close() //nolint:errcheck // only read from
	if names, _ := f.Readdirnames(1); len(names) > 0 {
		return errorf(ErrConflict, "the directory %s is not empty, and services would use its files, such as %q, whenever volume %s is not mounted: "+
			"move them away while nothing is mounted there, or choose another directory", dir, names[0], s.Name)
	}
	return nil
}

// protect makes the mount point of a persistent attachment immutable, and releases a former one.
func (v *volume) protect() error {
	dir := v.persistentDir()
	if v.Protection.Dir != dir {
		if err := v.unprotect(); err != nil {
			return err
		}
	}
	if dir == "" {
		return nil
	}
	if err := v.makeImmutable(dir); errors.Is(err, errors.ErrUnsupported) {
		v.log.Warn("cannot make the mount point immutable here, so give its services AssertPathIsMountPoint="+dir, zap.Error(err))
	} else if err != nil {
		return fmt.Errorf("make the mount point %s immutable: %w", dir, err)
	}
	v.Protection.Dir, v.Protection.Done = dir, true
	return v.save()
}

func (v *volume) makeImmutable(dir string) error {
	if mountAt(v.mounts(), dir) == nil {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
	}
	f, err := v.openBare(dir)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // setImmutable has synced it
	was, err := v.sys.immutable(f)
	if err != nil {
		return err
	}
	if v.Protection.Dir == "" || !was {
		v.Protection = protection{Dir: dir, Keep: was}
		if err := v.save(); err != nil {
			return err
		}
	}
	if was {
		return nil
	}
	if err := v.sys.setImmutable(f, true); err != nil {
		return err
	}
	v.did("made the directory below the mount at %s immutable", dir)
	return nil
}

// unprotect undoes protect. The caller saves or removes the record.
func (v *volume) unprotect() error {
	if p := v.Protection; p.Dir != "" && !p.Keep {
		f, err := v.openBare(p.Dir)
		if err == nil {
			err = errors.Join(v.sys.setImmutable(f, false), f.Close())
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errors.ErrUnsupported) {
			return fmt.Errorf("make the mount point %s writable again: %w", p.Dir, err)
		}
	}
	v.Protection = protection{}
	return nil
}

// immutableFlag is FS_IMMUTABLE_FL.
const immutableFlag = 0x10

// openCovered goes through a private copy of the parent's mount, which lacks the mounts below it.
func (*linux) openCovered(dir string) (*os.File, error) {
	tree, err := unix.OpenTree(unix.AT_FDCWD, filepath.Dir(dir), unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("open_tree", err)
	}
	defer unix.Close(tree) //nolint:errcheck // nothing was written
	fd, err := unix.Openat(tree, filepath.Base(dir), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	return os.NewFile(uintptr(fd), dir), nil
}

func (*linux) immutable(f *os.File) (bool, error) {
	flags, err := unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS)
	return flags&immutableFlag != 0, flagsError(err)
}

func (*linux) setImmutable(f *os.File, on bool) error {
	flags, err := unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS)
	if err != nil || (flags&immutableFlag != 0) == on {
		return flagsError(err)
	}
	if err := unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, int(flags^immutableFlag)); err != nil {
		return flagsError(err)
	}
	return f.Sync()
}

// flagsError marks the errors of a file system that has no flags, or is read-only, as errors.ErrUnsupported.
func flagsError(err error) error {
	if errors.Is(err, unix.ENOTTY) || errors.Is(err, unix.EROFS) {
		return fmt.Errorf("%w: %w", errors.ErrUnsupported, err)
	}
	return err
}
