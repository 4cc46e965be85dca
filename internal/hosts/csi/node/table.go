package node

import (
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
	"k8s.io/mount-utils"
)

// device is a block device of this node. The zero value is none.
type device struct {
	name   string // as in /sys/block
	number uint64
}

func (d device) path() string { return "/dev/" + d.name }

// entry is one mount.
type entry struct{ mount.MountInfo }

// isNode reports whether the mount is of a device node, which is how a raw block volume is staged and published.
func (e entry) isNode() bool { return e.FsType == "devtmpfs" && e.Root != "/" }

// isRemovedNode reports whether the mount is of the node of a device that has been removed. The kernel gives its number to
// the next device, so such a mount may lead to another volume.
func (e entry) isRemovedNode() bool { return e.isNode() && strings.HasSuffix(e.Root, "//deleted") }

// of reports whether the mount is of one of the devices: of its node, or of the file system on it.
func (e entry) of(devices ...device) bool {
	return slices.ContainsFunc(devices, func(d device) bool {
		if e.isNode() {
			return d.name != "" && e.Root == "/"+d.name
		}
		return d.name != "" && unix.Mkdev(uint32(e.Major), uint32(e.Minor)) == d.number
	})
}

func (e entry) readOnly() bool { return slices.Contains(e.MountOptions, "ro") }

// aborted reports whether a file system that was mounted for writing has stopped accepting writes.
func (e entry) aborted() bool {
	return !e.isNode() && !e.readOnly() &&
		slices.ContainsFunc(e.SuperOptions, func(o string) bool { return o == "ro" || o == "emergency_ro" || o == "shutdown" })
}

// table is the mount table.
type table []entry

// at returns the mount that is visible at a path without symbolic links.
func (t table) at(path string) (entry, bool) {
	for _, e := range slices.Backward(t) {
		covers := func(o entry) bool { return o.ParentID == e.ID && o.ID != e.ID && o.MountPoint == path }
		if e.MountPoint == path && !slices.ContainsFunc(t, covers) {
			return e, true
		}
	}
	return entry{}, false
}

// place identifies a mount point, whichever path leads to it.
type place struct {
	major, minor int
	path         string // within that file system
}

func (t table) placeOf(e entry) place {
	i := slices.IndexFunc(t, func(p entry) bool { return p.ID == e.ParentID })
	if i < 0 {
		return place{path: e.MountPoint}
	}
	p := t[i]
	return place{p.Major, p.Minor, filepath.Join(p.Root, strings.TrimPrefix(e.MountPoint, p.MountPoint))}
}

// others returns the mounts of the devices, except those at the given paths. If a directory is visible at two paths, the
// kernel lists each mount in it twice; both count as the same mount.
func (t table) others(devices []device, except ...string) table {
	var known []place
	for _, e := range t {
		if slices.Contains(except, e.MountPoint) {
			known = append(known, t.placeOf(e))
		}
	}
	var out table
	for _, e := range t {
		if e.of(devices...) && !slices.Contains(known, t.placeOf(e)) {
			out = append(out, e)
		}
	}
	return out
}
