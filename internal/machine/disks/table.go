package disks

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
)

// tableVersion is the format of the table's file.
const tableVersion = 1

// Table lists the devices that ashlar mounts on a machine, so that it finds them at boot without its cluster.
type Table struct {
	Version int     `json:"version"`
	Disks   []Entry `json:"disks"`
	// Ignored has the UUIDs of the disks that only an administrator may add.
	Ignored []string `json:"ignored,omitempty"`
	// Erasures has the devices that have left the machine and are to be erased. The previous release drops them, which keeps their data.
	Erasures []Erasure `json:"erasures,omitempty"`
}

// Entry is a device that ashlar mounts.
type Entry struct {
	// UUID is that of the file system or, if the disk is encrypted, of the LUKS header.
	UUID      string `json:"uuid"`
	Encrypted bool   `json:"encrypted,omitempty"`
	// Dir is the mount point.
	Dir string `json:"dir"`
	// Chunkserver is the id that is stored on the disk, or 0 if it is not known yet.
	Chunkserver uint64 `json:"chunkserver,omitempty"`
}

// Holding returns the entry whose file system holds a directory.
func (t *Table) Holding(dir string) (Entry, bool) {
	return t.find(func(e Entry) bool { return blockdev.Within(dir, e.Dir) })
}

func (t *Table) find(match func(Entry) bool) (Entry, bool) {
	if i := slices.IndexFunc(t.Disks, match); i >= 0 {
		return t.Disks[i], true
	}
	return Entry{}, false
}

// ReadTable returns the machine's table. It includes the disks that only fstab lists: see stored_old.go.
func (h Host) ReadTable() (*Table, error) {
	t := &Table{Version: tableVersion}
	text, err := os.ReadFile(h.table)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return nil, err
	case json.Unmarshal(text, t) != nil || t.Version != tableVersion:
		return nil, fmt.Errorf("%s is damaged, or from a later release: delete it, and the machine finds its disks again", h.table)
	}
	lines, err := readFstab(h.fstab)
	if err != nil {
		return nil, err
	}
	for _, l := range lines {
		old, ours := l.entry()
		_, listed := t.find(func(e Entry) bool { return e.UUID == old.UUID || e.Dir == old.Dir })
		if ours && !listed {
			t.Disks = append(t.Disks, old)
		}
	}
	return t, nil
}

// updateTable durably changes the table. The caller excludes other writers.
func (h Host) updateTable(change func(*Table)) error {
	t, err := h.ReadTable()
	if err != nil {
		return err
	}
	change(t)
	text, err := json.MarshalIndent(t, "", "  ")
	if err == nil {
		err = makeDiskDir(filepath.Dir(h.table))
	}
	if err == nil {
		err = atomicfile.Write(h.table, append(text, '\n'), 0o644)
	}
	if err != nil {
		return fmt.Errorf("cannot update %s: %w. Correct that, and run the command again", h.table, err)
	}
	return nil
}

// Remember lists a disk in the table, or updates its entry.
func (h Host) Remember(e Entry) error {
	return h.updateTable(func(t *Table) {
		t.Ignored = slices.DeleteFunc(t.Ignored, func(uuid string) bool { return uuid == e.UUID })
		t.dropErasure(e.UUID)
		if i := slices.IndexFunc(t.Disks, func(o Entry) bool { return o.UUID == e.UUID }); i >= 0 {
			t.Disks[i] = e
			return
		}
		t.Disks = append(t.Disks, e)
	})
}

// SetIgnored says whether only an administrator may add the disk with a UUID.
func (h Host) SetIgnored(uuid string, ignored bool) error {
	return h.updateTable(func(t *Table) {
		t.Ignored = slices.DeleteFunc(t.Ignored, func(o string) bool { return o == uuid })
		if ignored {
			t.Ignored = append(t.Ignored, uuid)
		}
	})
}

// unlist removes the disk at a mount point from the table. Its line in fstab goes first, because it would bring the entry back.
func (h Host) unlist(point string) error {
	if err := h.dropFromFstab(point); err != nil {
		return err
	}
	return h.updateTable(func(t *Table) {
		t.Disks = slices.DeleteFunc(t.Disks, func(e Entry) bool { return e.Dir == point })
	})
}

// Unlisted reports whether a directory is one of ashlar's mount points that neither the table nor fstab has.
func (h Host) Unlisted(dir string) bool {
	if h.mountNumber(dir) == 0 {
		return false
	}
	x, err := h.readExpected()
	return err == nil && !slices.Contains(x.points(), dir)
}

// FormattedAt returns the device that is mounted at one of ashlar's mount points, if ashlar has formatted it.
func (h Host) FormattedAt(ctx context.Context, dir string) (Device, bool) {
	mounts, err1 := h.sys.Mounts()
	all, err2 := h.devices(mounts)
	i := slices.IndexFunc(all, func(d Device) bool { return h.ownMount(mounts, d.node) == dir })
	if err1 != nil || err2 != nil || i < 0 {
		return Device{}, false
	}
	d := h.Scan(ctx, all[i])
	return d, d.Formatted
}

// expected is what a machine should have mounted: the disks of its table, and the administrator's file systems.
type expected struct {
	*Table
	fstab fstab
}

func (h Host) readExpected() (expected, error) {
	t, err := h.ReadTable()
	if err != nil {
		return expected{Table: &Table{}}, err
	}
	lines, err := readFstab(h.fstab)
	return expected{Table: t, fstab: lines}, err
}

// pointOf returns the mount point for the file system, or the encrypted disk, with a UUID, or "".
func (x expected) pointOf(uuid string) string {
	if e, ok := x.find(func(e Entry) bool { return e.UUID == uuid }); ok {
		return e.Dir
	}
	line, _ := x.fstab.of(uuid)
	return line.point
}

// points returns all mount points.
func (x expected) points() (points []string) {
	for _, e := range x.Disks {
		points = append(points, e.Dir)
	}
	for _, l := range x.fstab {
		if l.point != "" {
			points = append(points, l.point)
		}
	}
	return points
}

// missing returns the mount point of a file system that should hold dir but is not mounted, or "". m holds dir now.
func (x expected) missing(dir string, m blockdev.Mount) string {
	for _, point := range x.points() {
		if len(point) > len(m.Point) && blockdev.Within(dir, point) {
			return point
		}
	}
	return ""
}
