package blockdev

import (
	"os"
	"path/filepath"
	"strings"
)

// FstabEntry is a line of fstab(5).
type FstabEntry struct {
	Source, Point string
	Options       []string
}

// ParseFstabLine reports false for a line without a mount point, such as a comment or swap space.
func ParseFstabLine(line string) (FstabEntry, bool) {
	f := strings.Fields(line)
	if len(f) < 2 || f[0][0] == '#' || !filepath.IsAbs(f[1]) {
		return FstabEntry{}, false
	}
	e := FstabEntry{Source: strings.ReplaceAll(Unescape(f[0]), `"`, ""), Point: filepath.Clean(Unescape(f[1]))}
	if len(f) >= 4 {
		e.Options = strings.Split(f[3], ",")
	}
	return e, true
}

// Unmounted returns the mount point of a file system that should hold dir but is not mounted, and the file that lists
// it: fstab or a systemd mount unit. Both are empty if there is none, or if that cannot be determined. dir must be clean
// and absolute. Only dir and its parents are accessed, so another mount that hangs does no harm.
func (s System) Unmounted(dir string) (point, file string) {
	resolved := Resolve(dir)
	for _, m := range s.configuredMounts() {
		if m.point == "/" || !Within(dir, m.point) && !Within(resolved, m.point) {
			continue
		}
		mounts, _ := s.Mounts() // without them, the holder is unknown
		holder := mounts.Of(resolved).Point
		want := Resolve(m.point)
		if holder != "" && len(want) > len(holder) && Within(resolved, want) {
			return m.point, m.file
		}
	}
	return "", ""
}

type configuredMount struct{ point, file string }

// configuredMounts returns the mount points in fstab and in the administrator's mount units. It skips unreadable files.
func (s System) configuredMounts() (all []configuredMount) {
	fstab := s.path("etc/fstab")
	text, _ := os.ReadFile(fstab)
	for line := range strings.Lines(string(text)) {
		if e, ok := ParseFstabLine(line); ok {
			all = append(all, configuredMount{e.Point, fstab})
		}
	}
	units, _ := filepath.Glob(s.path("etc/systemd/system/*.mount")) // the pattern is valid
	for _, unit := range units {
		text, _ := os.ReadFile(unit)
		for line := range strings.Lines(string(text)) {
			key, value, _ := strings.Cut(line, "=")
			value = strings.TrimSpace(value)
			if strings.TrimSpace(key) == "Where" && filepath.IsAbs(value) {
				all = append(all, configuredMount{filepath.Clean(value), unit})
			}
		}
	}
	return all
}
