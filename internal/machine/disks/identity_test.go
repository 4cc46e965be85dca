package disks

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
)

// released returns a device that ashlar has formatted and does not use, and its UUID.
func (l *diskLab) released(name string) (device, uuid string) {
	device = l.Loop(name)
	dir := l.add(nil, device).Disks[0].Dir
	uuid = l.readTable().Disks[0].UUID
	l.Must(l.Release(l.T.Context(), dir))
	return device, uuid
}

// raidSignatures are the commands that write one to the end of a device of 4 GiB, by its type.
var raidSignatures = map[string]string{
	"linux_raid_member":             `printf '\374\116\053\251\0\0\0\0\132\0\0\0' | dd of=%s bs=64k seek=65535 conv=fsync`,
	"isw_raid_member":               `printf 'Intel Raid ISM Cfg Sig. 1.1.00' | dd of=%s bs=512 seek=$((8388608 - 2)) conv=fsync`,
	"promise_fasttrack_raid_member": `printf 'Promise Technology, Inc.' | dd of=%s bs=512 seek=$((8388608 - 3087)) conv=fsync`,
}

// udevRuleApplies runs the program of the packages' udev rule.
func (l *diskLab) udevRuleApplies(device string) bool {
	return l.Sh("if sh ../../../packaging/ashlar-false-raid %s; then printf yes; fi", device) == "yes"
}

// A signature inside the file system is data of a host.
func TestContentDoesNotHideDisk(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	for kind, write := range raidSignatures {
		device, uuid := l.Loop(kind), newUUID()
		l.Sh("mkfs.xfs -q -L ashlar -m uuid=%s %s", uuid, device) // it fills the device, as after xfs_growfs
		l.Sh(write, device)
		l.Says(l.Sh("wipefs %s", device), kind)
		undo := l.tool("wipefs", "exit 1")
		if d := l.scan(device); d.UUID != uuid || d.Unusable != "" {
			t.Errorf("%s: %+v", kind, d)
		}
		if d := l.add(nil, device).Disks[0]; d.Format {
			t.Errorf("%s: %+v", kind, d)
		}
		undo()
		if !l.udevRuleApplies(device) {
			t.Errorf("udev takes the disk for a %s", kind)
		}
	}

	device := l.Loop("rest")
	l.Sh("mkfs.xfs -q -L ashlar -d size=%d %s; echo data | dd of=%[2]s bs=4k seek=1048575 conv=fsync", int64(4<<30-32<<10), device)
	l.Sh(raidSignatures["linux_raid_member"], device)
	if d := l.scan(device); d.UUID == "" || d.Unusable != "" || !l.udevRuleApplies(device) {
		t.Errorf("with other data behind the file system: %+v", d)
	}
	l.Sh("xfs_admin -L other %s", device)
	if l.udevRuleApplies(device) {
		t.Error("the udev rule applies to another program's file system")
	}
}

// The file system of a new disk has none of the places of RAID signatures. So a signature there belongs to a RAID.
func TestRAIDMemberIsRefused(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	for kind, write := range raidSignatures {
		member, _ := l.released(kind)
		l.Sh(write, member)
		l.refuses(member, "is a member of a RAID that is not assembled ("+kind+")")
		if l.udevRuleApplies(member) {
			t.Errorf("the udev rule hides a %s", kind)
		}
	}
}

// The first member of a striped RAID has the superblock of the RAID's file system, which is larger than the member.
func TestStripedMemberIsRefused(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	l.Sh("cd %s; truncate -s 8G raid; mkfs.xfs -q -L ashlar raid", l.Dir)
	member := l.Loop("member")
	l.Sh("dd if=%s/raid of=%s bs=512k count=1 conv=fsync", l.Dir, member)
	l.Sh(raidSignatures["linux_raid_member"], member)
	if l.udevRuleApplies(member) {
		t.Error("the udev rule keeps the RAID from being assembled")
	}
	l.refuses(member, "is a member of a RAID that is not assembled")
}

func TestCiphertextDoesNotHideDisk(t *testing.T) {
	l, d, uuid := newLUKSLab(t)
	if l == nil {
		return
	}
	l.Sh("cryptsetup config --label %s %s; printf JM | dd of=%[2]s bs=512 seek=8388607 conv=fsync", diskLabel, d.Path)
	if c, err := l.probe(t.Context(), d); err != nil || c.uuid != uuid {
		t.Errorf("%+v, %v", c, err)
	}
	l.Sh(raidSignatures["linux_raid_member"], d.Path)
	l.refuses(d.Path, "is a member of a RAID that is not assembled (linux_raid_member)")
}

func TestNewFeaturesAreTurnedOff(t *testing.T) {
	const before = `meta-data=/dev/sdb isize=512 agcount=4, agsize=262016 blks
         =         crc=1        finobt=1, sparse=1, rmapbt=0
         =         reflink=1    bigtime=1 inobtcount=1 nrext64=0
naming   =version 2 bsize=4096   ascii-ci=0, ftype=1`
	later := strings.NewReplacer("rmapbt=0", "rmapbt=1", "nrext64=0", "nrext64=1\n = exchange=1   metadir=0", "ftype=1", "ftype=1, parent=1").Replace(before)
	for defaults, want := range map[string]string{before: "", later: "-m rmapbt=0 -i nrext64=0 -i exchange=0 -n parent=0"} {
		if got := strings.Join(withoutNewFeatures(defaults), " "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestRefusedDiskKeepsUUID(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	device, uuid := l.released("a")
	secondPath := l.Loop("a")
	d := l.scan(device)
	l.Says(d.Unusable, "is the same disk as "+secondPath)
	if d.UUID != uuid {
		t.Errorf("%+v", d)
	}
}

// Only a device without any data is blank. One with unknown data is formatted only with Erase.
func TestUnknownData(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	device := l.Loop("a")
	l.Sh(`head -c 8M /dev/zero | tr '\0' '\377' | dd of=%s bs=1M conv=fsync`, device) // erased flash
	if d := l.scan(device); d.UnknownData || d.Unusable != "" {
		t.Errorf("a blank device: %+v", d)
	}
	for name, mebibyte := range map[string]int{"start": 7, "middle": 2048, "end": 4095} {
		device = l.Loop(name)
		onlyBlank := Request{Paths: []string{device}, Format: true}
		p, err := l.Check(t.Context(), onlyBlank)
		l.Must(err)
		l.Sh("echo data | dd of=%s bs=1M seek=%d conv=fsync", device, mebibyte)
		if d := l.scan(device); !d.UnknownData || d.Unusable != "" {
			t.Errorf("data at the %s: %+v", name, d)
		}
		l.Says(p.Apply(t.Context(), -1, -1), "has unknown data")
		l.refuses(device, "add --erase")
	}
	_, err := l.Check(t.Context(), Request{Paths: []string{device}})
	l.Says(err, "add --format --erase")
	p, err := l.Check(t.Context(), Request{Paths: []string{device}, Format: true, Erase: true})
	l.Must(err)
	l.Must(p.Apply(t.Context(), -1, -1))
	l.Sh("mountpoint %s", p.Disks[0].Dir)
}

// A device that has replaced the one with a known UUID is refused.
func TestRequestNamesUUID(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	device, uuid := l.released("a")
	_, err := l.Check(t.Context(), Request{Paths: []string{device}, UUID: newUUID()})
	l.Says(err, "no longer has the UUID")
	_, err = l.Check(t.Context(), Request{Paths: []string{device}, UUID: uuid})
	l.Must(err)
}

// A multipath device stands for its drive. A logical volume does not.
func TestMultipathIsWholeDrive(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	l.sys = blockdev.System{Root: l.Dir}
	first, second := filepath.Base(l.Loop("a")), filepath.Base(l.Loop("b"))
	l.Sh(`cd %s; mkdir -p proc/self sys/class/block; touch proc/self/mountinfo; cd sys/class/block
		for d in %[2]s %[3]s; do mkdir -p $d/device; cp /sys/class/block/$d/dev /sys/class/block/$d/size $d; echo K1 >$d/device/serial; done
		for d in dm-0 dm-1; do mkdir -p $d/dm $d/slaves; cp %[2]s/size $d; echo $d >$d/dm/name; done
		touch dm-0/slaves/%[2]s dm-0/slaves/%[3]s dm-1/slaves/dm-0; echo mpath-3500 >dm-0/dm/uuid; echo LVM-x >dm-1/dm/uuid`,
		l.Dir, first, second)
	all, err := l.devices(nil)
	l.Must(err)
	if multipath, volume := all[0], all[1]; !multipath.Whole || multipath.Serial != "K1" || volume.Whole {
		t.Errorf("%+v", all)
	}
	listed, err := l.Devices()
	l.Must(err)
	if len(listed) != 0 { // only the paths have nodes
		t.Errorf("the paths are listed: %+v", listed)
	}
}
