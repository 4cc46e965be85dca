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

// ownOption marks the lines that releases up to 0.4.0 have written for their disks. Such a line stays as long as its disk does,
// so that the machine can go back to that release.
const ownOption = "x-ashlar.disk"

// fstab is the content of /etc/fstab, with comments and blank lines.
type fstab []fstabLine

// fstabLine is a line of fstab. Only text is set for a comment.
type fstabLine struct {
	text          string
	source, point string
	options       []string
}

func (l fstabLine) has(option string) bool { return slices.Contains(l.options, option) }

// entry returns the disk of a line with ownOption.
func (l fstabLine) entry() (e Entry, ok bool) {
	e = Entry{Dir: l.point, UUID: mappingUUID(l.source)}
	e.Encrypted = e.UUID != ""
	if !e.Encrypted {
		e.UUID = strings.TrimPrefix(strings.TrimPrefix(l.source, "UUID="), "/dev/disk/by-uuid/")
	}
	return e, l.has(ownOption)
}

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

// dropFromFstab removes the line with ownOption for a mount point, if there is one. The file keeps its owner and mode.
func (h Host) dropFromFstab(point string) error {
	t, err := readFstab(h.fstab)
	if err != nil {
		return err
	}
	own := func(l fstabLine) bool { return l.point == point && l.has(ownOption) }
	if !slices.ContainsFunc(t, own) {
		return nil
	}
	var text []byte
	for _, l := range slices.DeleteFunc(t, own) {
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
