package disks

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
)

// fstab is the content of /etc/fstab, with comments and blank lines.
type fstab []fstabLine

// fstabLine is a line of fstab. Only text is set for a comment.
type fstabLine struct {
	text          string
	source, point string
	options       []string
}

func (l fstabLine) has(option string) bool { return slices.Contains(l.options, option) }

// readFstab parses a file in the format of fstab(5). A missing file is empty.
func readFstab(file string) (fstab, error) {
	text, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var all fstab
	for line := range strings.Lines(string(text)) {
		l := fstabLine{text: line}
		if e, ok := blockdev.ParseFstabLine(line); ok {
			l.source = e.Source
			l.point = blockdev.Resolve(e.Point)
			l.options = e.Options
		}
		all = append(all, l)
	}
	return all, nil
}

// at returns the line for a mount point.
func (t fstab) at(point string) (fstabLine, bool) {
	return t.find(func(l fstabLine) bool { return l.point != "" && l.point == point })
}

// of returns the line for the file system, or the encrypted disk, with a UUID.
func (t fstab) of(uuid string) (fstabLine, bool) {
	sources := []string{"UUID=" + uuid, "/dev/disk/by-uuid/" + uuid, mappingPrefix + uuid}
	return t.find(func(l fstabLine) bool { return slices.Contains(sources, l.source) })
}

func (t fstab) find(match func(fstabLine) bool) (fstabLine, bool) {
	if i := slices.IndexFunc(t, match); i >= 0 {
		return t[i], true
	}
	return fstabLine{}, false
}

// hasMountUnit reports whether a systemd unit mounts a file system at point.
func (h Host) hasMountUnit(point string) bool {
	units, _ := filepath.Glob(filepath.Join(h.units, "*.mount")) // the pattern is valid
	return slices.ContainsFunc(units, func(unit string) bool {
		text, _ := os.ReadFile(unit) // an unreadable unit only causes a warning
		return slices.Contains(strings.Split(string(text), "\n"), "Where="+point)
	})
}
