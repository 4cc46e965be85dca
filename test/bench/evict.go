package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// evictEvery is how often files are dropped from the page cache during a workload. At 50,000 reads a second, an
	// average of 1 % of 1 GiB is then cached.
	evictEvery = 100 * time.Millisecond
	// dataFileMin is the size from which an open file of an unknown target counts as data, and not as an index or a log.
	dataFileMin = 128 * mib
)

// evict drops the files below dir from the page cache.
func evict(dir string) error {
	return filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			return evictFile(name, true)
		}
		return ignoreDeleted(err)
	})
}

// evictFile drops a file from the page cache. Without sync, its dirty pages stay.
func evictFile(name string, sync bool) error {
	f, err := os.Open(name)
	if err != nil {
		return ignoreDeleted(err)
	}
	if sync {
		err = f.Sync()
	}
	return errors.Join(err, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close())
}

// ignoreDeleted returns nil if the running target has deleted the file.
func ignoreDeleted(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// evictMatches drops the files that match one of the patterns from the page cache.
func evictMatches(patterns []string, sync bool) (err error) {
	for _, pattern := range patterns {
		names, globErr := filepath.Glob(pattern)
		err = errors.Join(err, globErr)
		for _, name := range names {
			err = errors.Join(err, evictFile(name, sync))
		}
	}
	return err
}

// keepEvicted keeps the files that match the patterns out of the page cache, until stop is called. stop returns the share
// of one CPU that this took, without the first eviction.
func keepEvicted(patterns []string, every time.Duration) (stop func() (cpus float64, err error)) {
	err := evictMatches(patterns, true)
	var cpus float64
	stopped, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		began, used := time.Now(), threadCPU()
		for err == nil {
			select {
			case <-stopped:
				cpus = float64(threadCPU()-used) / float64(time.Since(began))
				return
			case <-time.After(every):
				err = evictMatches(patterns, false)
			}
		}
	}()
	return func() (float64, error) {
		close(stopped)
		<-done
		return cpus, err
	}
}

// threadCPU returns the CPU time of the calling thread.
func threadCPU() time.Duration {
	var ts unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &ts) // Linux always has this clock
	return time.Duration(ts.Nano())
}

// openDataFiles returns a name for each block device and large file that one of the processes has open.
func openDataFiles(pids []int) (names []string, err error) {
	var seen []fs.FileInfo
	for _, pid := range pids {
		dir := fmt.Sprintf("/proc/%d/fd", pid)
		entries, err := os.ReadDir(dir)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			name := filepath.Join(dir, e.Name())
			info, err := os.Stat(name)
			if err != nil { // closed meanwhile
				continue
			}
			data := info.Mode().Type() == fs.ModeDevice || info.Mode().IsRegular() && info.Size() >= dataFileMin
			if data && !slices.ContainsFunc(seen, func(s fs.FileInfo) bool { return os.SameFile(s, info) }) {
				seen = append(seen, info)
				names = append(names, name)
			}
		}
	}
	return names, nil
}
