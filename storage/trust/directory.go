package trust

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// Root runs commands in an identity-dir that belongs to the user of the daemons. That user can replace any name in it
// at any time, and often the directory itself. So paths are resolved one component at a time, each check is made on an
// open descriptor, and root follows another user's symbolic link only to a file of that same user.

const (
	// linksMax bounds the nesting of symbolic links.
	linksMax = 16
	// fileMax bounds a file that is read, in bytes.
	fileMax = 16 << 20
)

// node is an open file or directory.
type node struct {
	*os.File
	stat unix.Stat_t
}

func (n *node) is(kind uint32) bool { return n.stat.Mode&unix.S_IFMT == kind }

func (n *node) fd() int {
	if n == nil {
		return unix.AT_FDCWD
	}
	return int(n.Fd())
}

func (n *node) release() { _ = n.Close() } // writers check their own Close

// open opens one name in the directory n (nil: the working directory). It never follows a symbolic link.
func (n *node) open(name string, flags int) (*node, error) {
	path := name
	if n != nil {
		path = filepath.Join(n.Name(), name)
	}
	fd, err := unix.Openat(n.fd(), name, flags|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	out := &node{File: os.NewFile(uintptr(fd), path)}
	if err := unix.Fstat(fd, &out.stat); err != nil {
		out.release()
		return nil, &fs.PathError{Op: "stat", Path: path, Err: err}
	}
	return out, nil
}

// walk resolves a path from the directory n. A regular file at its end is opened for reading, anything else only as a
// location (O_PATH). With create, missing components become directories.
func (n *node) walk(path string, create bool, depth int) (*node, error) {
	start := "."
	if filepath.IsAbs(path) {
		start = "/"
		n = nil
	}
	at, err := n.open(start, unix.O_PATH)
	for name := range strings.SplitSeq(path, "/") {
		if err != nil || name == "" {
			continue
		}
		parent := at
		at, err = parent.step(name, create, depth)
		parent.release()
	}
	return at, err
}

// step resolves one component of a path.
func (n *node) step(name string, create bool, depth int) (*node, error) {
	next, err := n.open(name, unix.O_PATH)
	switch {
	case create && errors.Is(err, fs.ErrNotExist):
		return n.mkdir(name, depth)
	case err != nil:
		return nil, err
	case next.is(unix.S_IFLNK):
		defer next.release()
		return n.follow(next, depth)
	case next.is(unix.S_IFREG):
		next.release()
		return n.open(name, unix.O_RDONLY|unix.O_NONBLOCK)
	}
	return next, nil
}

// follow resolves a symbolic link in the directory n.
func (n *node) follow(link *node, depth int) (*node, error) {
	buf := make([]byte, unix.PathMax)
	size, err := unix.Readlinkat(link.fd(), "", buf)
	if err == nil && depth >= linksMax {
		err = unix.ELOOP
	}
	if err != nil {
		return nil, &fs.PathError{Op: "readlink", Path: link.Name(), Err: err}
	}
	target, err := n.walk(string(buf[:size]), false, depth+1)
	if err == nil && os.Geteuid() == 0 && link.stat.Uid != 0 && link.stat.Uid != target.stat.Uid {
		target.release()
		return nil, fmt.Errorf("%s is a symbolic link of user %d to a file of user %d, which root does not follow: "+
			"remove the link, or use the real path", link.Name(), link.stat.Uid, target.stat.Uid)
	}
	return target, err
}

// mkdir creates a directory in n, with the owner of n.
func (n *node) mkdir(name string, depth int) (*node, error) {
	switch err := unix.Mkdirat(n.fd(), name, 0o755); {
	case errors.Is(err, fs.ErrExist): // another process created it first
		return n.step(name, false, depth)
	case err != nil:
		return nil, &fs.PathError{Op: "mkdir", Path: filepath.Join(n.Name(), name), Err: err}
	}
	dir, err := n.open(name, unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return nil, err
	}
	if err := n.adopt(dir); err != nil {
		dir.release()
		return nil, err
	}
	return dir, nil
}

// adopt gives a file that root has created the same owner as the directory n.
func (n *node) adopt(f *node) error {
	if os.Geteuid() != 0 {
		return nil
	}
	f.stat.Uid, f.stat.Gid = n.stat.Uid, n.stat.Gid
	return f.Chown(int(n.stat.Uid), int(n.stat.Gid))
}

// lock takes the lock of the directory n. Closing the result releases it.
func (n *node) lock() (*node, error) {
	f, err := n.open(lockFile, unix.O_CREAT|unix.O_RDWR|unix.O_NONBLOCK)
	foreign := fmt.Errorf("%s is a link or a special file, not the lock file of ashlar: remove it", filepath.Join(n.Name(), lockFile))
	switch {
	case errors.Is(err, unix.ELOOP):
		return nil, foreign
	case err != nil:
		return nil, err
	case !f.is(unix.S_IFREG):
		err = foreign
	case f.stat.Nlink == 1 && f.stat.Size == 0: // anything else may be a hard link to a file of someone else
		err = n.adopt(f)
	}
	if err == nil {
		err = os.NewSyscallError("flock", unix.Flock(f.fd(), unix.LOCK_EX))
	}
	if err != nil {
		f.release()
		return nil, err
	}
	return f, nil
}

// write replaces a file in the directory n atomically.
func (n *node) write(name string, content []byte, mode fs.FileMode) error {
	temporary := name + "." + NewID()
	f, err := n.open(temporary, unix.O_CREAT|unix.O_EXCL|unix.O_WRONLY)
	if err != nil {
		return fmt.Errorf("trust: %w", err)
	}
	_, err = f.Write(content)
	if err = errors.Join(err, f.Chmod(mode), n.adopt(f), f.Sync(), f.Close()); err == nil {
		err = unix.Renameat(n.fd(), temporary, n.fd(), name)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("trust: write %s: %w", filepath.Join(n.Name(), name), err), unix.Unlinkat(n.fd(), temporary, 0))
	}
	d, err := n.open(".", unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return fmt.Errorf("trust: %w", err)
	}
	return errors.Join(d.Sync(), d.Close())
}

// read returns the content of a regular file at a path from the directory n.
func (n *node) read(path string) ([]byte, error) {
	f, err := n.walk(path, false, 0)
	if err != nil {
		return nil, err
	}
	defer f.release()
	if !f.is(unix.S_IFREG) || f.stat.Size > fileMax {
		return nil, fmt.Errorf("%s is not a regular file of at most %d MiB: remove it", f.Name(), fileMax>>20)
	}
	return io.ReadAll(io.LimitReader(f, fileMax))
}

// workingDir is the start of paths.
var workingDir *node

// locked creates a directory if it is missing, and runs change under its lock.
func locked(path string, change func(dir *node) error) error {
	dir, err := workingDir.walk(path, true, 0)
	if err != nil {
		return fmt.Errorf("trust: %w", err)
	}
	defer dir.release()
	lock, err := dir.lock()
	if err != nil {
		return fmt.Errorf("trust: %w", err)
	}
	defer lock.release()
	return change(dir)
}
