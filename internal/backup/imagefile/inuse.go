package imagefile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	inUseAdvice = "stop its virtual machine or whatever else writes to it, unmount it, or import a snapshot of it. " +
		"To copy it anyway, redirect it to --from - and specify --size"
	// QEMU has a shared lock on the first of these bytes while it may write, and does not begin to while the second has one.
	qemuWritesAt, qemuMustNotWriteAt = 101, 201
	// closeWait is how long a writer gets to close the file. A process that was just forked has its parent's files for a moment.
	closeWait = 500 * time.Millisecond
)

// openSource opens a path. A block device is opened exclusively, which fails while it is mounted or part of another device.
func openSource(name string) (*os.File, error) {
	flags := os.O_RDONLY
	if info, err := os.Stat(name); err == nil && isDevice(info) {
		flags |= unix.O_EXCL
	}
	return os.OpenFile(name, flags, 0)
}

func isDevice(info fs.FileInfo) bool { return info.Mode().Type() == fs.ModeDevice }

func (im *Image) errInUse() error { return fmt.Errorf("%s is in use: %s", im.Name, inUseAdvice) }

// watch refuses a file or a device that has a writer, and makes the import fail if it is written later.
func (im *Image) watch(f *os.File) error {
	// Not every file system has locks, and the comparison at the end does not depend on them.
	_ = unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_RDLCK, Start: qemuMustNotWriteAt, Len: 1})
	if hasWriter(f) {
		return im.errInUse()
	}
	before, err := stateOf(f)
	if err != nil {
		return err
	}
	im.verifiers = append(im.verifiers, func() error {
		after, err := stateOf(f)
		if err == nil && (after != before || hasWriter(f)) {
			return errors.New("it has changed during the import: " + inUseAdvice)
		}
		return err
	})
	return nil
}

// hasWriter reports whether locks or the kernel show that a file is open for writing.
func hasWriter(f *os.File) bool {
	for _, l := range []unix.Flock_t{{Type: unix.F_WRLCK, Start: qemuWritesAt, Len: 1}, {Type: unix.F_RDLCK}} {
		if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &l); err == nil && l.Type != unix.F_UNLCK {
			return true
		}
	}
	for began := time.Now(); isOpenForWriting(f); time.Sleep(closeWait / 20) {
		if time.Since(began) > closeWait {
			return true
		}
	}
	return false
}

// isOpenForWriting asks for a read lease, which the kernel refuses while a process or a loop device may write to the file. Only
// root and the owner get an answer. NFS and SMB also refuse a lease whenever the server has not delegated the file.
func isOpenForWriting(f *os.File) bool {
	var stat unix.Statfs_t
	remote := []uint32{unix.NFS_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC}
	if err := unix.Fstatfs(int(f.Fd()), &stat); err != nil || slices.Contains(remote, uint32(stat.Type)) {
		return false
	}
	_, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_RDLCK)
	if err == nil {
		_, _ = unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_UNLCK) // closing the file releases it too
	}
	return errors.Is(err, unix.EAGAIN)
}

// fileState changes when a file or a device is written.
type fileState struct {
	size, modified int64
	// sectors has the kernel's counts of the sectors of a device that were written and discarded.
	sectors [2]string
}

func stateOf(f *os.File) (fileState, error) {
	info, err := f.Stat()
	if err != nil {
		return fileState{}, err
	}
	if !isDevice(info) {
		return fileState{size: info.Size(), modified: info.ModTime().UnixNano()}, nil
	}
	_ = f.Sync() // writes are counted when they leave the cache; a read-only device may refuse this
	var stat unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &stat); err != nil {
		return fileState{}, err
	}
	const writtenAt, discardedAt = 6, 13
	text, _ := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(stat.Rdev), unix.Minor(stat.Rdev)))
	if counts := strings.Fields(string(text)); len(counts) > discardedAt {
		return fileState{sectors: [2]string{counts[writtenAt], counts[discardedAt]}}, nil
	}
	return fileState{modified: info.ModTime().UnixNano()}, nil // a container may have no sysfs
}
