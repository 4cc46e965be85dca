package disks

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
)

// ownOption marks the lines that releases up to 0.4.0 have written for their disks. Such a line stays as long as its disk does.
const ownOption = "x-ashlar.disk"

// entry returns the disk of a line with ownOption.
func (l fstabLine) entry() (e Entry, ok bool) {
	e = Entry{Dir: l.point, UUID: mappingUUID(l.source)}
	e.Encrypted = e.UUID != ""
	if !e.Encrypted {
		e.UUID = strings.TrimPrefix(strings.TrimPrefix(l.source, "UUID="), "/dev/disk/by-uuid/")
	}
	return e, l.has(ownOption)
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

// dropFromCrypttab removes the line that a release up to 0.4.0 has written for a disk, if there is one.
func (h Host) dropFromCrypttab(uuid string) error {
	file := blockdev.Resolve(h.crypttab)
	text, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	own := func(line string) bool { return slices.Index(strings.Fields(line), mappingName(uuid)) == 0 }
	lines := slices.Collect(strings.Lines(string(text)))
	if !slices.ContainsFunc(lines, own) {
		return nil
	}
	next := strings.Join(slices.DeleteFunc(lines, own), "")
	if err := atomicfile.Rewrite(file, []byte(next), 0o644); err != nil {
		return fmt.Errorf("cannot update %s: %w. Correct that, and run the command again", h.crypttab, err)
	}
	return nil
}
