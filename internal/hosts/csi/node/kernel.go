package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/mount-utils"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
)

// kernel is the node's mounts and block devices.
type kernel interface {
	mounts() (table, error)
	// disk returns the multipath device of a volume, if there is one.
	disk(id string) (device, error)
	size(d device) (int64, error)
	// bind makes a bind mount. readOnly has no effect on a device node.
	bind(source, target string, readOnly bool) error
	// mount mounts a file system.
	mount(ctx context.Context, d device, dir, fsType string, options []string) error
	unmount(path string) error
	// markRemote records the option _netdev for a bind mount that is about to be made. systemd then unmounts it before it stops
	// the network. The kernel does not keep that option, so the driver needs the node's /run/mount. unmarkRemote follows the unmount.
	markRemote(source, target string) error
	unmarkRemote(target string) error
	statfs(path string) (unix.Statfs_t, error)
	// shutDown recognizes a file system that has stopped after an error, if the mount table does not show that.
	shutDown(e entry) bool
	// loop returns the read-only device that addLoop has made for a disk, if there is one.
	loop(disk device) (device, error)
	addLoop(disk device) (device, error)
	growLoop(loop device) error
	// removeLoop takes effect when the last process closes the device.
	removeLoop(loop device) error
}

// linux implements kernel. It binds and unmounts with system calls: unlike mount(8) and umount(8), they do not look into
// the file system, so they do not hang while a volume has no path.
type linux struct{}

func (linux) disk(id string) (device, error) {
	files, err := filepath.Glob("/sys/block/dm-*/dm/uuid")
	if err != nil {
		return device{}, err
	}
	for _, file := range files {
		// Other devices come and go meanwhile.
		if uuid, err := readLine(file); err != nil || !strings.HasPrefix(uuid, "mpath-") || !strings.HasSuffix(uuid, id) {
			continue
		}
		return deviceOf(file)
	}
	return device{}, nil
}

// deviceOf returns the device of a file /sys/block/NAME/DIRECTORY/FILE, or none if it has just been removed.
func deviceOf(file string) (device, error) {
	dir := filepath.Dir(filepath.Dir(file))
	text, err := readLine(dir + "/dev")
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENODEV) {
		return device{}, nil
	}
	var major, minor uint32
	if err == nil {
		_, err = fmt.Sscanf(text, "%d:%d", &major, &minor)
	}
	return device{filepath.Base(dir), unix.Mkdev(major, minor)}, err
}

func readLine(file string) (string, error) {
	b, err := os.ReadFile(file)
	return string(bytes.TrimSpace(b)), err
}

func (linux) size(d device) (int64, error) {
	text, err := readLine("/sys/block/" + d.name + "/size")
	if err != nil {
		return 0, err
	}
	sectors, err := strconv.ParseInt(text, 10, 64)
	return sectors * 512, err
}

func (linux) mount(ctx context.Context, d device, dir, fsType string, options []string) error {
	if err := runTool(ctx, "mount", "-t", fsType, "-o", strings.Join(options, ","), d.path(), dir); err != nil {
		return fmt.Errorf("as %s: %w", fsType, err)
	}
	return nil
}

// markMax limits a change of /run/mount/utab.
const markMax = 30 * time.Second

func (linux) markRemote(source, target string) error {
	return editUtab("mount", "--bind", "-o", "_netdev", source, target)
}

func (linux) unmarkRemote(target string) error { return editUtab("umount", target) }

// editUtab lets mount or umount change only their own table. With -c, they do not look into the file system.
func editUtab(tool string, args ...string) error {
	ctx, cancel := context.WithTimeout(context.Background(), markMax)
	defer cancel()
	return runTool(ctx, tool, append([]string{"--fake", "-c"}, args...)...)
}

// runTool runs a program that ends with the driver.
func runTool(ctx context.Context, tool string, args ...string) error {
	cmd := exec.CommandContext(ctx, tool, args...)
	cmd.SysProcAttr = &unix.SysProcAttr{Pdeathsig: unix.SIGKILL}
	cmd.WaitDelay = time.Second
	runtime.LockOSThread() // the signal is sent when the starting thread exits
	defer runtime.UnlockOSThread()
	if out, err := cmd.CombinedOutput(); err != nil {
		line, _, _ := bytes.Cut(out, []byte("\n"))
		return fmt.Errorf("%w: %s", err, line)
	}
	return nil
}

func (linux) mounts() (table, error) {
	infos, err := mount.ParseMountInfo("/proc/self/mountinfo")
	if err != nil {
		return nil, fmt.Errorf("read the mount table: %w", err)
	}
	t := make(table, len(infos))
	for i, info := range infos {
		info.MountPoint = blockdev.Unescape(info.MountPoint)
		info.Root = blockdev.Unescape(info.Root)
		t[i] = entry{info}
	}
	return t, nil
}

// bind makes the mount read-only before it attaches it: a later change would not propagate from the driver's container to
// the node, and a crash in between would leave a writable mount.
func (linux) bind(source, target string, readOnly bool) error {
	fail := func(err error) error {
		if errors.Is(err, unix.ENOSYS) {
			return fmt.Errorf("mount %s: read-only publishing needs Linux 5.12 or later: %w", target, err)
		}
		return fmt.Errorf("mount %s at %s: %w", source, target, err)
	}
	if !readOnly {
		if err := unix.Mount(source, target, "", unix.MS_BIND, ""); err != nil {
			return fail(err)
		}
		return nil
	}
	fd, err := unix.OpenTree(unix.AT_FDCWD, source, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return fail(err)
	}
	defer func() { _ = unix.Close(fd) }()
	if err := unix.MountSetattr(fd, "", unix.AT_EMPTY_PATH, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}); err != nil {
		return fail(err)
	}
	if err := unix.MoveMount(fd, "", unix.AT_FDCWD, target, unix.MOVE_MOUNT_F_EMPTY_PATH); err != nil {
		return fail(err)
	}
	return nil
}

func (linux) unmount(path string) error {
	if err := unix.Unmount(path, unix.UMOUNT_NOFOLLOW); err != nil {
		return fmt.Errorf("unmount %s: %w", path, err)
	}
	return nil
}

func (linux) statfs(path string) (unix.Statfs_t, error) {
	var st unix.Statfs_t
	err := unix.Statfs(path, &st)
	return st, err
}

func (linux) shutDown(e entry) bool {
	if e.FsType == "ext4" {
		return ext4Aborted(e)
	}
	return e.FsType == "xfs" && xfsShutDown(e.MountPoint)
}

// ext4Aborted reports whether the journal refuses transactions. Some kernels, such as late 6.1, still list the file system as
// writable then. Removing an attribute that does not exist starts a transaction and changes nothing. It can wait for I/O, so
// it is tried only on a file system that has recorded an error.
func ext4Aborted(e entry) bool {
	link, err := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", e.Major, e.Minor))
	if err != nil || e.readOnly() {
		return false
	}
	count, err := os.ReadFile("/sys/fs/ext4/" + filepath.Base(link) + "/errors_count")
	if err != nil || strings.TrimSpace(string(count)) == "0" {
		return false
	}
	err = unix.Removexattr(e.MountPoint, "trusted.ashlar.absent")
	return errors.Is(err, unix.EROFS) || errors.Is(err, unix.EIO)
}

func xfsShutDown(path string) bool {
	var st unix.Stat_t
	return errors.Is(unix.Stat(path, &st), unix.EIO)
}

// loopName marks the driver's loop devices. The kubelet has loop devices of its own on the same disks.
const loopName = "csi.ashlar.dev"

func (linux) loop(disk device) (device, error) {
	files, err := filepath.Glob("/sys/block/loop*/loop/backing_file")
	if err != nil {
		return device{}, err
	}
	for _, file := range files {
		// The directory depends on the mount namespace of the process that made the device.
		if backing, err := readLine(file); err != nil || filepath.Base(backing) != disk.name {
			continue
		}
		loop := device{name: filepath.Base(filepath.Dir(filepath.Dir(file)))}
		ours := false
		err := withDevice(loop.path(), func(f *os.File) (err error) {
			info, err := unix.IoctlLoopGetStatus64(int(f.Fd()))
			if err != nil {
				return err
			}
			ours = unix.ByteSliceToString(info.File_name[:]) == loopName
			loop.number, err = numberOf(f)
			return err
		})
		if errors.Is(err, unix.ENXIO) || errors.Is(err, fs.ErrNotExist) { // it has just been removed
			continue
		}
		if err != nil || ours {
			return loop, err
		}
	}
	return device{}, nil
}

// loopTriesMax limits how often another process can take a free loop device first.
const loopTriesMax = 64

func (linux) addLoop(disk device) (loop device, err error) {
	err = withDevice(disk.path(), func(backing *os.File) error {
		blockSize, err := unix.IoctlGetInt(int(backing.Fd()), unix.BLKSSZGET)
		if err != nil {
			return err
		}
		config := unix.LoopConfig{Fd: uint32(backing.Fd()), Size: uint32(blockSize)}
		config.Info.Flags = unix.LO_FLAGS_READ_ONLY | unix.LO_FLAGS_DIRECT_IO
		copy(config.Info.File_name[:], loopName)
		for range loopTriesMax {
			if loop, err = configureLoop(&config); !errors.Is(err, unix.EBUSY) {
				break
			}
		}
		return err
	})
	if err != nil {
		return device{}, fmt.Errorf("create a read-only loop device, which needs the module loop and Linux 5.8 or later: %w", err)
	}
	return loop, nil
}

func configureLoop(config *unix.LoopConfig) (loop device, err error) {
	err = withDevice("/dev/loop-control", func(control *os.File) error {
		n, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
		if err != nil {
			return err
		}
		loop.name = fmt.Sprint("loop", n)
		return withDevice(loop.path(), func(f *os.File) (err error) {
			if loop.number, err = numberOf(f); err != nil {
				return err
			}
			return unix.IoctlLoopConfigure(int(f.Fd()), config)
		})
	})
	return loop, err
}

func (linux) growLoop(loop device) error {
	return withDevice(loop.path(), func(f *os.File) error { return unix.IoctlSetInt(int(f.Fd()), unix.LOOP_SET_CAPACITY, 0) })
}

func (linux) removeLoop(loop device) error {
	err := withDevice(loop.path(), func(f *os.File) error { return unix.IoctlSetInt(int(f.Fd()), unix.LOOP_CLR_FD, 0) })
	if errors.Is(err, unix.ENXIO) {
		return nil
	}
	return err
}

func withDevice(path string, use func(*os.File) error) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	if err := errors.Join(use(f), f.Close()); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

func numberOf(f *os.File) (uint64, error) {
	var st unix.Stat_t
	err := unix.Fstat(int(f.Fd()), &st)
	return st.Rdev, err
}
