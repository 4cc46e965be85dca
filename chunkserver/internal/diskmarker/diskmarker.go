// Package diskmarker tells a disk that is not mounted from a new disk. Both leave the data directory empty, and a
// chunkserver that took the mount point for a new disk would rebuild its replicas onto the system disk.
//
// A marker outside the disk remembers the identity of a data directory and where its file system was mounted. It does
// not hold a device number, because those change with each boot. The marker is a small file (magic "ashlardm", version
// 1), named after the SHA-256 of the directory's absolute path. Its record is
//
//	 0 16  the uuid of the data directory
//	16     the mount point
package diskmarker

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/smallfile"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// Marker is the marker of one data directory.
type Marker struct {
	// Dir is the absolute path of the data directory.
	Dir string
	// home is the directory that holds the markers' directory.
	home string
	file smallfile.File
	// device returns the device of a path that exists.
	device func(path string) (uint64, error)
}

// For returns the marker of the data directory dir. It is stored in the directory "disks" below home.
func For(dir, home string) (*Marker, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256([]byte(dir))
	file := smallfile.File{FS: vfs.OS(), Dir: filepath.Join(home, "disks"), Name: fmt.Sprintf("%x", sum[:16]), Magic: "ashlardm", Version: 1}
	return &Marker{Dir: dir, home: home, file: file, device: device}, nil
}

func device(path string) (uint64, error) {
	var st syscall.Stat_t
	if err := syscall.Stat(path, &st); err != nil {
		return 0, &fs.PathError{Op: "stat", Path: path, Err: err}
	}
	return st.Dev, nil
}

// Unmounted returns the mount point of the directory's disk if nothing is mounted there, and otherwise "". uuid is the
// identity that the directory has now, or zero if it has none. A directory with the remembered identity is the right one
// on any file system.
func (m *Marker) Unmounted(uuid [16]byte) (string, error) {
	b, err := m.file.Read()
	if err != nil || len(b) <= len(uuid) || [16]byte(b) == uuid {
		return "", err
	}
	mount := string(b[len(uuid):])
	// In a container, the directory is a mount point even without its disk. It then shares a file system with the marker.
	for _, other := range []string{filepath.Dir(mount), m.home} {
		if same, err := m.sameDevice(m.Dir, other); err != nil {
			return "", err
		} else if same {
			return mount, nil
		}
	}
	return "", nil
}

// Store remembers the directory's identity and mount point. A directory on the root file system, or on that of the
// marker, cannot be missing while the marker is there, and gets none.
func (m *Marker) Store(uuid [16]byte) error {
	mount, err := m.mountPoint()
	if err != nil {
		return err
	}
	same, err := m.sameDevice(m.Dir, m.home)
	if err != nil {
		return err
	}
	if same || mount == "/" {
		return m.Remove()
	}
	record := append(uuid[:], mount...)
	if old, err := m.file.Read(); err == nil && string(old) == string(record) {
		return nil
	}
	if err := os.MkdirAll(m.file.Dir, 0o755); err != nil { // daemons of other users share home
		return err
	}
	return errors.Join(m.file.Replace(record), vfs.SyncDir(m.file.FS, m.home))
}

// Remove deletes the marker, if there is one.
func (m *Marker) Remove() error {
	err := os.Remove(filepath.Join(m.file.Dir, m.file.Name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return vfs.SyncDir(m.file.FS, m.file.Dir)
}

// mountPoint returns the topmost directory of the file system that holds the data directory.
func (m *Marker) mountPoint() (string, error) {
	dir, err := filepath.EvalSymlinks(m.Dir)
	if err != nil {
		return "", err
	}
	for ; dir != "/"; dir = filepath.Dir(dir) {
		if same, err := m.sameDevice(dir, filepath.Dir(dir)); err != nil || !same {
			return dir, err
		}
	}
	return dir, nil
}

// sameDevice reports whether two paths are on one file system, or would be if they were created.
func (m *Marker) sameDevice(a, b string) (bool, error) {
	x, err := m.deviceFor(a)
	if err != nil {
		return false, err
	}
	y, err := m.deviceFor(b)
	return err == nil && x == y, err
}

// deviceFor returns the device of a path, or of its closest ancestor that exists.
func (m *Marker) deviceFor(path string) (uint64, error) {
	for {
		dev, err := m.device(path)
		parent := filepath.Dir(path)
		if !errors.Is(err, fs.ErrNotExist) || parent == path {
			return dev, err
		}
		path = parent
	}
}
