package blockdev

import (
	"bufio"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
)

// Mount is a mounted file system.
type Mount struct {
	// Point is where the directory Root of the file system is mounted.
	Point, Root string
	// Number is the MAJOR:MINOR of the file system. It is not that of a device on btrfs, tmpfs and the like.
	Number       string
	Type, Source string
	ReadOnly     bool
	id, parent   string
}

// Mounts is a mount table.
type Mounts []Mount

// Mounts returns the mounts of this process.
func (s System) Mounts() (Mounts, error) {
	text, err := os.ReadFile(s.path("proc/self/mountinfo"))
	if err != nil {
		return nil, err
	}
	var all Mounts
	for _, m := range ParseMountinfo(string(text)) {
		all = append(all, Mount{
			id: strconv.Itoa(m.ID), parent: strconv.Itoa(m.Parent), Number: fmt.Sprintf("%d:%d", m.Major, m.Minor),
			Root: m.Root, Point: m.Mountpoint, Type: m.FSType, Source: m.Source,
			ReadOnly: slices.Contains(strings.Split(m.Options+","+m.VFSOptions, ","), "ro"),
		})
	}
	return all, nil
}

// ParseMountinfo parses the content of /proc/PID/mountinfo. It skips malformed lines, and truncates the options of a very
// long one, such as that of an overlay with many layers. The library would reject the whole table for either.
func ParseMountinfo(text string) []*mountinfo.Info {
	var all []*mountinfo.Info
	for line := range strings.Lines(text) {
		line = line[:min(len(line), bufio.MaxScanTokenSize-1)]
		mounts, err := mountinfo.GetMountsFromReader(strings.NewReader(line), nil)
		if err == nil {
			all = append(all, mounts...)
		}
	}
	return all
}

// Unescape decodes the octal escapes in a field of mountinfo or fstab, such as \040 for a space.
func Unescape(field string) string {
	var out []byte
	for i := 0; i < len(field); i++ {
		c := field[i]
		if c == '\\' && i+3 < len(field) {
			if n, err := strconv.ParseUint(field[i+1:i+4], 8, 8); err == nil {
				c = byte(n)
				i += 3
			}
		}
		out = append(out, c)
	}
	return string(out)
}

// Of returns the mount that holds a path, which must be resolved. It is zero if there is none. Like the kernel, it
// descends from the root, so it skips mounts that a later one hides.
func (ms Mounts) Of(path string) (found Mount) {
	known := map[string]bool{}
	for _, m := range ms {
		known[m.id] = true
	}
	for range ms {
		var next *Mount
		for i, m := range ms {
			top := m.parent == m.id || !known[m.parent]
			child := top && found.id == "" || !top && m.parent == found.id
			if child && Within(path, m.Point) && (next == nil || len(m.Point) < len(next.Point)) {
				next = &ms[i]
			}
		}
		if next == nil {
			break
		}
		found = *next
	}
	return found
}

// DeviceOf returns the block device of a mount, and reports whether it has one.
func (s System) DeviceOf(m Mount) (Device, bool) {
	if d, err := s.ByNumber(m.Number); err == nil {
		return d, true
	}
	if !strings.HasPrefix(m.Number, "0:") || !strings.HasPrefix(m.Source, "/dev/") {
		return Device{}, false // a device that was pulled may have passed its name on
	}
	all, _ := s.Devices() // without sysfs, the device is unknown
	if i := slices.IndexFunc(all, func(d Device) bool { return d.Path == m.Source || "/dev/"+d.Name == m.Source }); i >= 0 {
		return all[i], true
	}
	return Device{}, false
}

// Within reports whether path is dir or lies below it. Both must be clean and absolute.
func Within(path, dir string) bool {
	return path == dir || strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/")
}

// Resolve follows the symbolic links in an absolute path, as far as the path exists and is readable.
func Resolve(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	if parent := filepath.Dir(path); parent != path {
		return filepath.Join(Resolve(parent), filepath.Base(path))
	}
	return path
}
