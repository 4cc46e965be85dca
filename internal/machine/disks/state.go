package disks

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// inspectTimeout is the time after which a disk that is being read counts as not responding.
const inspectTimeout = 5 * time.Second

// State is what the machine itself knows about one of its disks.
type State struct {
	// Missing means that the disk is not mounted, or that its directory does not exist. Nothing else is set then.
	Missing  bool
	Location blockdev.Location
	// Err is the reason why the disk cannot be read. Owner and Space are zero then.
	Err   error
	Owner chunkserver.DirOwner
	Space vfs.Space
}

// Inspect reads the state of a data directory. It returns even if the disk does not respond.
func Inspect(dir string) State { return ThisHost().inspect(dir) }

func (h Host) inspect(dir string) State {
	mounts, _ := h.sys.Mounts() // without them, a missing disk looks empty
	t, _ := h.readExpected()
	resolved := blockdev.Resolve(dir)
	if t.missing(resolved, mounts.Of(resolved)) != "" {
		return State{Missing: true}
	}
	location := h.sys.Locate(dir)
	done := make(chan State, 1)
	go func() { // on a disk that hangs, it ends with the process
		s := State{Location: location}
		s.Owner, s.Err = chunkserver.ReadDir(dir)
		if s.Err == nil {
			s.Space, s.Err = vfs.OS().Space(dir)
		}
		if errors.Is(s.Err, fs.ErrNotExist) {
			s = State{Missing: true}
		}
		done <- s
	}()
	select {
	case s := <-done:
		return s
	case <-time.After(inspectTimeout):
		return State{Location: location, Err: errors.New("the disk does not respond")}
	}
}

// Find returns the disk that a directory or a device names. If an interrupted command has left a disk mounted that
// is not among disks, or if the disk agent has just taken the disk off the machine, the result has only its Dir.
func Find(disks []machine.Disk, path string) (machine.Disk, error) {
	return ThisHost().find(disks, path)
}

func (h Host) find(disks []machine.Disk, path string) (machine.Disk, error) {
	abs, err1 := filepath.Abs(path)
	mounts, err2 := h.sys.Mounts()
	t, err3 := h.readExpected()
	if err := cmp.Or(err1, err2, err3); err != nil {
		return machine.Disk{}, err
	}
	abs = blockdev.Resolve(abs)
	named := func(dir string) bool { return dir == abs }
	if info, err := os.Stat(abs); err == nil && info.Mode().Type() == fs.ModeDevice {
		device, _ := h.device(info) // an unknown device matches nothing
		_, uuid := h.encryptedDisk(abs)
		named = func(dir string) bool {
			if uuid != "" && t.pointOf(uuid) == dir { // it may be closed
				return true
			}
			d, ok := h.sys.DeviceOf(mounts.Of(dir))
			return ok && h.outer(d).Number == device.Number && t.missing(dir, mounts.Of(dir)) == ""
		}
	}
	var found []machine.Disk
	for _, d := range disks {
		if named(blockdev.Resolve(d.Dir)) {
			found = append(found, d)
		}
	}
	switch left, ok := t.find(func(e Entry) bool { return named(e.Dir) }); {
	case len(found) == 1:
		return found[0], nil
	case len(found) > 1:
		return machine.Disk{}, fmt.Errorf("%s holds both %s and %s: specify the directory", path, found[0].Dir, found[1].Dir)
	case ok:
		for _, d := range disks {
			if blockdev.Within(blockdev.Resolve(d.Dir), left.Dir) {
				return machine.Disk{}, fmt.Errorf("%s holds the disk %s: specify that directory", path, d.Dir)
			}
		}
		return machine.Disk{Dir: left.Dir}, nil
	case h.wasForgotten(mounts, abs):
		return machine.Disk{Dir: abs}, nil
	}
	return machine.Disk{}, fmt.Errorf("%s is not a disk of this machine, or was removed already: see ashlar disk list", path)
}

// wasForgotten reports whether a path is an empty mount point that Forget has left, or an unused device that ashlar has formatted.
func (h Host) wasForgotten(mounts blockdev.Mounts, path string) bool {
	info, err := os.Stat(path)
	if err != nil {
		return false
	}
	if info.IsDir() {
		entries, err := os.ReadDir(path)
		return h.mountNumber(path) != 0 && mounts.Of(path).Point != path && err == nil && len(entries) == 0
	}
	d, err := h.device(info)
	return err == nil && h.checkUnclaimed(d) == nil && hasLabel(d)
}

// IsEncrypted reports whether a directory is on a disk that ashlar has encrypted.
func (h Host) IsEncrypted(dir string) bool { return mappingUUID(h.sys.Locate(dir).Device) != "" }
