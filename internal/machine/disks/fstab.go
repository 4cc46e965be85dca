package disks

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
)

const (
	// ownOption marks the lines that ashlar has written. mount ignores options that start with "x-".
	ownOption = "x-ashlar.disk"
	// mountOptions let the machine boot without the disk.
	mountOptions = "noatime,nofail,x-systemd.device-timeout=30s," + ownOption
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

// missing returns the mount point of a file system that should hold dir but is not mounted, or "". m holds dir now.
func (t fstab) missing(dir string, m blockdev.Mount) string {
	l, _ := t.find(func(l fstabLine) bool { return len(l.point) > len(m.Point) && blockdev.Within(dir, l.point) })
	return l.point
}

// addToFstab makes the machine mount a file system at boot, unless a line already does.
func (h Host) addToFstab(uuid, source, point string) error {
	t, err := readFstab(h.fstab)
	if err != nil {
		return err
	}
	if l, ok := t.of(uuid); ok && l.point == point {
		return atomicfile.SyncDir(filepath.Dir(blockdev.Resolve(h.fstab))) // an interrupted run may have stopped short of this
	}
	if n := len(t); n > 0 && !strings.HasSuffix(t[n-1].text, "\n") {
		t[n-1].text += "\n"
	}
	escaped := strings.NewReplacer(" ", `\040`, "\t", `\011`, "\n", `\012`, `\`, `\134`).Replace(point)
	return h.writeFstab(append(t, fstabLine{text: fmt.Sprintf("%s %s xfs %s 0 0\n", source, escaped, mountOptions)}))
}

// dropFromFstab removes the line that ashlar has written for a mount point, and the empty directory.
func (h Host) dropFromFstab(point string) error {
	t, err := readFstab(h.fstab)
	if err != nil {
		return err
	}
	if err := h.writeFstab(slices.DeleteFunc(t, func(l fstabLine) bool { return l.point == point && l.has(ownOption) })); err != nil {
		return err
	}
	_ = os.Remove(point) // only if it is empty
	return nil
}

// writeFstab replaces the file atomically and durably, and keeps its owner and mode.
func (h Host) writeFstab(t fstab) error {
	var text []byte
	for _, l := range t {
		text = append(text, l.text...)
	}
	if err := atomicfile.Rewrite(blockdev.Resolve(h.fstab), text, 0o644); err != nil {
		return fmt.Errorf("cannot update %s: %w. Correct that, and run the command again", h.fstab, err)
	}
	return nil
}

// hasMountUnit reports whether a systemd unit mounts a file system at point.
func (h Host) hasMountUnit(point string) bool {
	units, _ := filepath.Glob(filepath.Join(h.units, "*.mount")) // the pattern is valid
	return slices.ContainsFunc(units, func(unit string) bool {
		text, _ := os.ReadFile(unit) // an unreadable unit only causes a warning
		return slices.Contains(strings.Split(string(text), "\n"), "Where="+point)
	})
}
