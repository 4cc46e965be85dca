package blockdev

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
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

// Mounts returns the mounts of this process. proc(5) describes the format of mountinfo.
func (s System) Mounts() (Mounts, error) {
	text, err := os.ReadFile(s.path("proc/self/mountinfo"))
	if err != nil {
		return nil, err
	}
	var all Mounts
	for line := range strings.Lines(string(text)) {
		first, second, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " - ")
		a, b := strings.Split(first, " "), strings.Split(second, " ")
		if len(a) < 6 || len(b) < 3 {
			continue
		}
		all = append(all, Mount{
			id: a[0], parent: a[1], Number: a[2], Root: Unescape(a[3]), Point: Unescape(a[4]), Type: b[0], Source: Unescape(b[1]),
			ReadOnly: slices.Contains(strings.Split(a[5]+","+b[2], ","), "ro"),
		})
	}
	return all, nil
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
