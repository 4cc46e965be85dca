package disks

import (
	"slices"
	"testing"
)

// scanned returns a device as the disk agent sees it.
func (l *diskLab) scanned(path string) Device {
	l.T.Helper()
	all, err := l.Devices()
	l.Must(err)
	i := slices.IndexFunc(all, func(d Device) bool { return d.Path == path })
	if i < 0 {
		l.T.Fatalf("%s is not listed", path)
	}
	return l.Scan(l.T.Context(), all[i])
}

// released returns a device that ashlar has formatted and does not use, and its UUID.
func (l *diskLab) released(name string) (device, uuid string) {
	device = l.Loop(name)
	dir := l.add(nil, device).Disks[0].Dir
	uuid = l.readTable().Disks[0].UUID
	l.Must(l.Release(l.T.Context(), dir))
	return device, uuid
}

const writeRAIDSuperblock = `printf '\374\116\053\251\0\0\0\0\132\0\0\0' | dd of=%s bs=64k seek=65535 conv=fsync`

// A signature inside the file system is data of a host. One behind it belongs to a RAID.
func TestContentDoesNotHideDisk(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	device, uuid := l.released("a")
	l.Sh(writeRAIDSuperblock, device)
	l.Says(l.Sh("wipefs %s", device), "linux_raid_member")
	undo := l.tool("wipefs", "exit 1")
	if d := l.scanned(device); d.UUID != uuid || d.Unusable != "" {
		t.Errorf("%+v", d)
	}
	if d := l.add(nil, device).Disks[0]; d.Format {
		t.Errorf("%+v", d)
	}
	undo()

	member := l.Loop("b")
	l.Sh("mkfs.xfs -q -L ashlar -d size=4095m %s", member)
	l.Sh(writeRAIDSuperblock, member)
	l.refuses(member, "is a member of a RAID")
}

func TestRefusedDiskKeepsUUID(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	device, uuid := l.released("a")
	secondPath := l.Loop("a")
	d := l.scanned(device)
	l.Says(d.Unusable, "is the same disk as "+secondPath)
	if d.UUID != uuid {
		t.Errorf("%+v", d)
	}
}
