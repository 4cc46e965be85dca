package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// The folder of a cluster with small disks has these entries, besides those of "ashlar dev":
//
//	disk-N.img     the file system of chunkserver N, mounted at chunkserver-N
//	raftlog-N      its raft log, which cannot be made small enough for that file system
//
// A copy of the folder can be started anywhere.

const (
	// smallReserve is the chunkservers' reserve on a small disk, in bytes.
	smallReserve = 16 * mib
	// smallLog is the lowest log-bytes that a chunkserver accepts.
	smallLog = 256 * mib
	// smallCopysets is the number of copysets on a small disk. The tail of each one's log holds up to 16 MiB of the data
	// file in place, so with the default they would take all free space.
	smallCopysets = 3
)

func imageFile(dir string, n int) string { return filepath.Join(dir, fmt.Sprintf("disk-%d.img", n+1)) }

func mountPoint(dir string, n int) string { return filepath.Join(dir, fmt.Sprint("chunkserver-", n+1)) }

// smallDiskEnv fits the chunkservers to disks of this size. The capacity also scales the margin of free space.
func smallDiskEnv(size int64) []string {
	return []string{
		fmt.Sprint("ASHLAR_CAPACITY_BYTES=", size), fmt.Sprint("ASHLAR_RESERVE_BYTES=", smallReserve),
		fmt.Sprint("ASHLAR_LOG_BYTES=", smallLog), "ASHLAR_RETAIN_LOG_BYTES=0",
		fmt.Sprint("ASHLAR_COPYSETS_PER_CHUNKSERVER=", smallCopysets),
	}
}

// command runs a program, and returns its output.
func command(ctx context.Context, name string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, stderr.String())
	}
	return strings.TrimSpace(string(out)), nil
}

// formatDisks creates a folder with empty disks of this size. Their files are sparse.
func formatDisks(ctx context.Context, dir string, size int64) error {
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	for n := range fewDisks {
		root := mountPoint(dir, n)
		log := fmt.Sprint("raftlog-", n+1)
		if err := errors.Join(os.MkdirAll(root, 0o750), os.Mkdir(filepath.Join(dir, log), 0o750)); err != nil {
			return err
		}
		link := filepath.Join(root, "log")
		if err := os.Symlink(filepath.Join("..", log), link); err != nil {
			return err
		}
		_, err := command(ctx, "mkfs.ext4", "-q", "-b", "4096", "-m", "0", "-N", "4096", "-J", "size=16",
			"-E", "lazy_itable_init=0,lazy_journal_init=0", "-d", root, imageFile(dir, n), fmt.Sprint(size/kib, "k"))
		if err := errors.Join(err, os.Remove(link)); err != nil {
			return err
		}
	}
	return nil
}

// mountCopy copies a folder with disks of this size to dir, and mounts them there.
func mountCopy(ctx context.Context, from, dir string, size int64) (unmount func() error, err error) {
	info, err := os.Stat(imageFile(from, 0))
	if err != nil {
		return nil, err
	}
	if info.Size() != size {
		return nil, fmt.Errorf("the disks in %s have another size: add -disk-mib %d", from, info.Size()/mib)
	}
	if err := copyFolder(ctx, from, dir); err != nil {
		return nil, err
	}
	var mounted []string
	unmount = func() (err error) {
		for _, point := range mounted {
			err = errors.Join(err, os.NewSyscallError("unmount "+point, unix.Unmount(point, 0)))
		}
		return err
	}
	for n := range fewDisks {
		if err := mountImage(ctx, imageFile(dir, n), mountPoint(dir, n)); err != nil {
			return nil, errors.Join(err, unmount())
		}
		mounted = append(mounted, mountPoint(dir, n))
	}
	return unmount, nil
}

// copyFolder copies the folder of a cluster, and syncs the copy. It writes every block of the disks, so that no workload
// pays for their allocation. It bypasses the page cache.
func copyFolder(ctx context.Context, from, to string) error {
	if _, err := command(ctx, "cp", "--archive", "--attributes-only", "--no-target-directory", from, to); err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(fewDisks)
	err := fs.WalkDir(os.DirFS(from), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		g.Go(func() error {
			_, err := command(ctx, "dd", "if="+filepath.Join(from, name), "of="+filepath.Join(to, name),
				"bs=8M", "iflag=direct", "oflag=direct", "conv=fsync")
			return err
		})
		return nil
	})
	return errors.Join(err, g.Wait())
}

// mountImage mounts a file through a loop device with direct I/O. The device disappears with the mount.
func mountImage(ctx context.Context, image, point string) error {
	ctx = context.WithoutCancel(ctx) // an interrupt must not leave the device behind
	device, err := command(ctx, "losetup", "--find", "--show", "--direct-io=on", image)
	if err != nil {
		return err
	}
	mountErr := os.NewSyscallError("mount "+image, unix.Mount(device, point, "ext4", unix.MS_NOATIME, ""))
	_, err = command(ctx, "losetup", "--detach", device) // takes effect at the last close
	return errors.Join(mountErr, err)
}
