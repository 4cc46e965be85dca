package disks

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/testsupport/disklab"
)

// diskLab is a machine with its own fstab and mount points, and with loop devices.
type diskLab struct {
	Host
	*disklab.Lab
}

const labFstab = "# comment\n/dev/other  /other\text4 defaults 0 2" // without a final newline

// newDiskLab returns nil in the outer process; see disklab.New.
func newDiskLab(t *testing.T) *diskLab {
	t.Helper()
	lab := disklab.New(t)
	if lab == nil {
		return nil
	}
	dir := lab.Dir
	l := &diskLab{Lab: lab, Host: Host{
		table: dir + "/disks.json", fstab: dir + "/fstab", crypttab: dir + "/crypttab", units: dir, mounts: dir + "/srv/ashlar", keys: dir + "/keys",
	}}
	l.Must(os.WriteFile(l.fstab, []byte(labFstab), 0o640))
	return l
}

// mounted returns a directory that is the root of a new file system.
func (l *diskLab) mounted(name string) (dir, device string) {
	dir, device = l.Dir+"/"+name, l.Loop(name)
	l.Sh("mkfs.ext4 -q -J size=4 -E lazy_itable_init=1,lazy_journal_init=1 %s; mkdir %s; mount -o noinit_itable %[1]s %[2]s", device, dir)
	return dir, device
}

func (l *diskLab) plan(existing []machine.Disk, paths ...string) (*Plan, error) {
	return l.Check(l.T.Context(), Request{Paths: paths, Format: true, Existing: existing, Cluster: disklab.Cluster})
}

func (l *diskLab) add(existing []machine.Disk, paths ...string) *Plan {
	l.T.Helper()
	p, err := l.plan(existing, paths...)
	l.Must(err)
	l.Must(p.Apply(l.T.Context(), 1234, 1234))
	return p
}

// refuses checks that a device is refused, and is left as it was.
func (l *diskLab) refuses(device, why string) {
	l.T.Helper()
	const sum = "dd if=%s bs=1M count=1 iflag=direct status=none | cksum"
	before := l.Sh(sum, device)
	_, err := l.plan(nil, device)
	l.Says(err, why)
	if l.Sh(sum, device) != before {
		l.T.Errorf("%s has changed", device)
	}
}

// tool replaces a program with a script, in which $real is the program, until the result is called.
func (l *diskLab) tool(name, script string) (undo func()) {
	real, err := findTool(name, "")
	l.Must(err)
	path := filepath.Join(l.T.TempDir(), name)
	l.Must(os.WriteFile(path, []byte("#!/bin/sh\nreal="+real+"\n"+script+"\n"), 0o755))
	l.T.Setenv("PATH", filepath.Dir(path)+":"+os.Getenv("PATH"))
	return func() { l.Must(os.Remove(path)) }
}

func TestDiskIsFormattedOnce(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	device, alias, dir := l.Loop("a"), l.Dir+"/by-id", l.mountPoint(2)
	l.Must(os.Symlink(device, alias))
	_, err := l.Check(t.Context(), Request{Paths: []string{device}})
	l.Says(err, "add --format")
	l.Sh("mkdir -p %s/data", l.mountPoint(1)) // a mount would hide it
	p, err := l.plan(nil, device, alias)
	l.Must(err)
	if len(p.Disks) != 1 || p.Disks[0].Dir != dir || p.Disks[0].Number != 2 || l.Sh("cat %s; ls -A %s; wipefs %s", l.fstab, l.mounts, device) != labFstab+"disk-1\n" {
		t.Fatalf("the check has changed something, or planned %+v", p.Disks)
	}
	l.Must(p.Apply(t.Context(), 1234, 1234))
	l.Sh("echo data >%s/LOCK", dir)
	table := l.Sh("cat %s", l.table)
	l.Says(table, dir)
	l.Says(l.Sh("stat -c %%u:%%a %s", dir), "1234:755")

	// Each state is that after an interruption or a reboot.
	for _, undo := range []string{"true", "umount $d", "rm $f", "umount $d; rmdir $d; rm $f"} {
		l.Sh("d=%s f=%s; %s", dir, l.table, undo)
		l.Must(p.Apply(t.Context(), 1234, 1234))
		l.Sh("d=%s f=%s; %s", dir, l.table, undo)
		if again := l.add(nil, alias); again.Disks[0].Dir != dir || again.Disks[0].Format || l.Sh("cat %s/LOCK %s", dir, l.table) != "data\n"+table {
			t.Errorf("after %q: %+v\n%s", undo, again.Disks, l.Sh("cat %s", l.table))
		}
	}
	if again := l.add(p.Config(), device, dir); len(again.Disks) != 1 || !again.Disks[0].Known || len(again.Config()) != 1 {
		t.Errorf("a disk of the machine: %+v", again.Disks)
	}

	for _, disks := range [][]machine.Disk{p.Config(), nil} {
		if d, err := l.find(disks, alias); err != nil || d.Dir != dir {
			t.Errorf("%+v, %v", d, err)
		}
	}
	l.Must(l.Release(t.Context(), dir))
	l.Must(l.Release(t.Context(), dir))
	if got := l.Sh("cat %s; ls -A %s", l.fstab, l.mounts); got != labFstab+"disk-1\n" {
		t.Errorf("after the release: %s", got)
	}
	l.Says(l.Sh("cat %s/LOCK", l.add(nil, device).Disks[0].Dir), "data")
}

// passDryRun begins a script for mkfs.xfs whose other lines concern only the run that writes.
const passDryRun = `[ "$1" != -N ] || exec $real "$@"; `

func TestInterruptedFormat(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	device := l.Loop("a")
	unfinish := `printf '\001' | dd of=` + device + " bs=1 seek=126 conv=fsync status=none"
	for _, script := range []string{"exit 1", `$real "$@"; ` + unfinish + "; exit 1", "exit 1"} {
		undo := l.tool("mkfs.xfs", passDryRun+script)
		p, err := l.plan(nil, device)
		l.Must(err)
		l.Says(p.Apply(t.Context(), -1, -1), "run the command again")
		undo()
	}
	_, err := l.Check(t.Context(), Request{Paths: []string{device}})
	l.Says(err, "add --format")

	// It is stopped after mkfs has finished, and somebody stores data before the next run.
	undo := l.tool("mkfs.xfs", passDryRun+`$real "$@"; exit 1`)
	p, err := l.plan(nil, device)
	l.Must(err)
	l.Says(p.Apply(t.Context(), -1, -1), "cannot format")
	undo()
	l.Sh("mkdir %s/m; mount %s %[1]s/m; touch %[1]s/m/precious; umount %[1]s/m", l.Dir, device)
	l.refuses(device, `other data, such as "precious"`)
	l.Says(p.Apply(t.Context(), -1, -1), "precious")
	l.Sh("mount %[2]s %[1]s/m; rm %[1]s/m/precious; umount %[1]s/m", l.Dir, device)

	l.Must(l.Release(t.Context(), l.add(nil, device).Disks[0].Dir))
	if left := l.Sh("ls -A %s", l.mounts); left != "" {
		t.Errorf("left behind: %s", left)
	}
	l.Sh("%s", unfinish) // damage to a file system that has been in use
	l.refuses(device, "has a signature (xfs)")
}

func TestUsedDeviceIsNeverFormatted(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	device := l.Loop("a")
	for signature, command := range map[string]string{
		"ext4": "mkfs.ext4 -q -L ashlar -J size=4 -E lazy_itable_init=1,lazy_journal_init=1 $d", "xfs": "mkfs.xfs -q $d", "swap": "mkswap -q $d",
		"dos": `printf '\125\252' | dd of=$d bs=1 seek=510 conv=fsync`,
		// The superblock of a RAID member, version 0.90, is at the end of the device.
		"linux_raid_member": `printf '\374\116\053\251\0\0\0\0\132\0\0\0' | dd of=$d bs=64k seek=65535 conv=fsync`,
	} {
		p, err := l.plan(nil, device)
		l.Must(err)
		l.Sh("d=%s; %s", device, command)
		l.refuses(device, "has a signature ("+signature+")")
		l.Says(p.Apply(t.Context(), -1, -1), "has a signature") // it appeared after the check
		l.Sh("blkdiscard -f %s", device)
	}
	for _, script := range []string{"exit 1", "echo cannot probe >&2", "kill -9 $$"} {
		undo := l.tool("wipefs", script)
		l.refuses(device, "cannot be examined")
		undo()
	}

	holder := exec.Command("sleep", "1000")
	f, err := os.Open(device)
	l.Must(err)
	holder.Stdin = f
	holder.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	l.Must(holder.Start())
	l.refuses(device, "is open in process")
	l.Must(holder.Process.Kill())
	_ = holder.Wait() // reports the signal
	claim, err := os.OpenFile(device, os.O_RDONLY|unix.O_EXCL, 0)
	l.Must(err)
	l.refuses(device, "is in use")
	l.Must(claim.Close())

	l.refuses(l.Loop("a"), "is the same disk as "+device)
	dir, mounted := l.mounted("b")
	l.refuses(mounted, "is mounted at "+dir)
}

func TestBusyDevice(t *testing.T) {
	claimed := &unusableError{reason: "is in use", busy: true}
	opened := &unusableError{reason: "is open in process 7 (blkid)", busy: true}
	signed := unusable(useAnother, "has a signature")
	for name, c := range map[string]struct{ first, between, last, want error }{
		"opened for a moment":          {first: opened},
		"opened, with a signature":     {first: opened, between: signed, want: signed},
		"claimed, opened at the start": {first: opened, between: claimed, last: claimed, want: claimed},
		"claimed, opened at the end":   {first: claimed, between: claimed, last: opened, want: claimed},
		"open all the time":            {first: opened, between: opened, last: opened, want: opened},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			_, err := retryWhileBusy(func() (deviceContent, error) {
				switch waited := time.Since(start); {
				case waited == 0:
					return deviceContent{}, c.first
				case waited < busyMax:
					return deviceContent{}, c.between
				}
				return deviceContent{}, c.last
			})
			if !errors.Is(err, c.want) {
				t.Errorf("%s: got %v, want %v", name, err, c.want)
			}
		})
	}
}

// TestDeviceKinds uses a fake sysfs. Each of its devices is refused before it is opened.
func TestDeviceKinds(t *testing.T) {
	l := &diskLab{Lab: &disklab.Lab{T: t, Dir: t.TempDir()}}
	l.sys = blockdev.System{Root: l.Dir}
	l.Sh(`cd %s; mkdir -p proc/self sys/class/block sys/devices; touch proc/self/mountinfo; cd sys/devices
		for d in lun lun/lun1 dm-0 member parted parted/parted1 small readonly path1 path2 zram0 empty; do
			mkdir -p $d/device $d/slaves $d/holders; echo 99999999 >$d/size; echo $d >$d/dev; ln -s $PWD/$d ../class/block/
		done
		echo 'ASHLAR  ' >lun/device/vendor; echo 1 | tee lun/lun1/partition parted/parted1/partition readonly/ro
		touch dm-0/slaves/lun1 member/holders/dm-0; echo 8 >small/size; echo 0 >empty/size
		echo naa.5000 | tee path1/device/wwid path2/device/wwid`, l.Dir)
	all, err := l.freeDevices(t.Context())
	l.Must(err)
	want := map[string]string{
		"lun": "is an ashlar volume", "lun1": "is an ashlar volume", "dm-0": "is an ashlar volume", "member": "is part of /dev/dm-0",
		"parted": "has partitions (parted1)", "parted1": "cannot be examined", "small": "is smaller than", "readonly": "is read-only",
		"path1": "is the same disk as /dev/path2", "path2": "is the same disk as /dev/path1",
	}
	for _, d := range all {
		l.Says(d.Unusable, want[filepath.Base(d.Path)])
	}
	if len(all) != len(want) {
		t.Errorf("%+v", all)
	}
}

// TestVolumeBelow uses a fake sysfs, in which dm-0 is a logical volume on a partition of an ashlar volume.
func TestVolumeBelow(t *testing.T) {
	l := &diskLab{Lab: &disklab.Lab{T: t, Dir: t.TempDir()}}
	l.sys = blockdev.System{Root: l.Dir}
	l.Sh(`cd %s; mkdir -p proc/self sys/class/block sys/dev/block sys/devices
		printf '%%s - ext4 none rw\n' '1 1 8:1 / / rw' '2 1 8:2 / /whole rw' '3 1 8:3 / /partition rw' '4 1 8:4 / /lvm rw' \
			'5 4 8:1 / /lvm/local rw' >proc/self/mountinfo
		cd sys/devices; n=0
		for d in local lun lun/lun1 dm-0; do
			n=$((n+1)); mkdir -p $d/device $d/slaves; echo 99999999 >$d/size; ln -s $PWD/$d ../class/block/; ln -s $PWD/$d ../dev/block/8:$n
		done
		echo 'ASHLAR  ' >lun/device/vendor; echo 1 >lun/lun1/partition; touch dm-0/slaves/lun1`, l.Dir)
	for point, want := range map[string]string{"/": "", "/whole": "/dev/lun", "/partition": "/dev/lun1", "/lvm": "/dev/dm-0", "/lvm/local": ""} {
		if got := l.VolumeBelow(filepath.Join(point, "not/yet")); got != want {
			t.Errorf("%s: got %q, want %q", point, got, want)
		}
	}
}

func TestMovedDisk(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	device := l.Loop("a")
	dir := l.add(nil, device).Disks[0].Dir
	l.Register(dir, disklab.Cluster, 9)
	l.Sh("mkdir %s/store; touch %[1]s/store/data; ln -s %s %[1]s/link", dir, l.fstab)
	l.Must(l.Release(t.Context(), dir))

	_, err := l.Check(t.Context(), Request{Paths: []string{device}, Format: true, Cluster: make([]byte, 16)})
	l.Says(err, "chunkserver 9 of another cluster")
	existing := []machine.Disk{{Number: 1, Dir: dir}} // missing
	p, err := l.Check(t.Context(), Request{Paths: []string{device}, Cluster: disklab.Cluster, Existing: existing})
	l.Must(err)
	l.Must(p.Apply(t.Context(), 77, 77))
	if d := p.Disks[0]; d.Chunkserver != 9 || d.Number != 2 || l.Sh("stat -c %%u %s/store/data %s", d.Dir, l.fstab) != "77\n0\n" {
		t.Errorf("%+v", d)
	}
	if s := l.inspect(p.Disks[0].Dir); s.Owner.ID != 9 || s.Location.Device != device || s.Space.Free == 0 {
		t.Errorf("%+v", s)
	}
	l.Sh("umount %s", device)
	if s := l.inspect(p.Disks[0].Dir); !s.Missing {
		t.Errorf("%+v", s)
	}
	l.Must(l.Release(t.Context(), p.Disks[0].Dir))
	if table := l.readTable(); len(table.Disks) > 0 {
		t.Errorf("%+v", table)
	}
}

func TestDirectories(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	dir, _ := l.mounted("d")
	l.Sh(`cd %s; mkdir bind tmp unmounted plain d/full d/foreign d/own d/own/inner d/running; touch d/full/file d/running/LOCK; ln -s d/own link
		mount --bind d/own bind; mount -t tmpfs -o size=3G tmp tmp; printf '\nx %[1]s/unmounted xfs nofail\n' >>fstab`, l.Dir)
	l.Register(dir+"/foreign", make([]byte, 16), 3)
	l.Register(dir+"/own", disklab.Cluster, 4)
	lock, err := unix.Open(dir+"/running/LOCK", unix.O_RDONLY, 0)
	l.Must(err)
	l.Must(unix.Flock(lock, unix.LOCK_EX))
	existing := []machine.Disk{{Number: 1, Dir: dir + "/own"}}
	for path, want := range map[string]string{
		"d/full": `other data, such as "file"`, "d/foreign": "another cluster", "d/running": "is running", "d/own/inner": "inside one another",
		"unmounted": "is not mounted", "unmounted/sub": "is not mounted", "d/a/b": "does not exist", "tmp": "is in memory", "tmp/new": "is in memory",
		"fstab": "neither a directory nor a block device", "d/new\n": "unprintable",
	} {
		_, err := l.plan(existing, l.Dir+"/"+path)
		l.Says(err, want)
	}
	_, err = l.Check(t.Context(), Request{Paths: []string{dir + "/own"}})
	l.Says(err, "another cluster")
	if p := l.add(existing, l.Dir+"/bind", l.Dir+"/link", dir+"/own/"); len(p.Disks) != 1 || !p.Disks[0].Known {
		t.Errorf("three names of one directory: %+v", p.Disks)
	}

	p := l.add(existing, dir+"/new", dir+"/newer")
	for _, want := range []string{"does not mount " + dir + " at boot", "on the same disk as " + dir + "/own"} {
		l.Says(p.Warnings, want)
	}
	if p.Disks[0].Number != 2 || p.Disks[1].Number != 3 || l.Sh("ls -A %s/new; stat -c %%u %[1]s/new", dir) != "1234\n" {
		t.Errorf("%+v", p.Disks)
	}
	l.Sh("echo x %s ext4 defaults >>%s", dir, l.fstab)
	l.Says(l.add(nil, dir+"/new").Warnings, "lacks the option nofail")
	l.Must(l.Release(t.Context(), dir))
	l.Says(l.Sh("tail -n 1 %s; mountpoint %s", l.fstab, dir), "defaults") // not ours
	if p.mounts.Of(l.Dir).Point == "/" {
		p.warnPlace(l.Dir+"/plain", p.mounts.Of(l.Dir))
		l.Says(p.Warnings, "on the system disk")
	}
	l.Sh("mount -o remount,ro,bind %s", dir)
	_, err = l.plan(nil, dir+"/new")
	l.Says(err, "read-only")
}

// The user of the service owns the parent of a disk's directory, as with /var/lib/ashlar/chunkserver.
func TestLinksOfServiceUser(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	top, _ := l.mounted("d")
	dir := top + "/owned/disk"
	l.Sh("cd %s; mkdir -p owned/disk system empty; touch system/file; chown -R 1234 owned", top)
	existing := []machine.Disk{{Number: 1, Dir: dir}}
	p, err := l.plan(existing, dir)
	l.Must(err)

	l.Sh("ln %s/system/file %s/hard", top, dir)
	l.Must(p.Apply(t.Context(), 1234, 1234))
	l.Sh("cd %s/owned; rm -r disk; ln -s ../system disk; ln -s ../empty new; chown -h 1234 disk new", top)
	l.Says(p.Apply(t.Context(), 1234, 1234), "symbolic link")
	for _, path := range []string{dir, top + "/owned/new", top + "/owned/new/sub"} {
		_, err = l.plan(existing, path)
		l.Says(err, "symbolic link")
	}
	if owners := l.Sh("cd %s; stat -c %%u system system/file", top); owners != "0\n0\n" {
		t.Errorf("root's files belong to %q", owners)
	}
	l.Sh("cd %s; chown 1234 empty", top) // a link to the user's own directory
	l.add(nil, top+"/owned/new")
}

// Emptying a disk's directory, as several messages advise, must not delete anything else.
func TestDiskHoldsNothingElse(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	_, err := l.plan([]machine.Disk{{Number: 1, Dir: l.mounts}}, l.Loop("a"))
	l.Says(err, "inside the disk "+l.mounts)
	l.Says(new(Plan).checkPlace(blockdev.Resolve(machine.DefaultDir), blockdev.Mount{}), "keys and metadata")
}

// A partition looks blank if its disk was formatted as a whole, and the kernel still has the old partition table.
func TestPartitionOfUsedDisk(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	device := l.Loop("a")
	partition := device + "p1"
	l.Sh(`printf '\125\252' | dd of=%s bs=1 seek=510 conv=fsync; addpart %[1]s 1 262144 6291456`, device)
	defer l.Sh("delpart %s 1", device)
	_, err := l.plan(nil, partition)
	l.Must(err)

	holder := exec.Command("sleep", "1000")
	f, err := os.Open(device)
	l.Must(err)
	holder.Stdin = f
	holder.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	l.Must(holder.Start())
	l.refuses(partition, "is open in process")
	l.Must(holder.Process.Kill())
	_ = holder.Wait() // reports the signal

	l.Sh("mkswap -q -f %s", device)
	l.refuses(partition, "is a partition of "+device+", which has a signature (swap)")
}

// TestDiskReturnsAfterPowerCut: a disk is identified although its identity is only in the log of its file system. It keeps
// its number, its pool and its data, also beside a blank device that is formatted.
func TestDiskReturnsAfterPowerCut(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	old, blank := l.Loop("old"), l.Loop("blank")
	dir := l.add(nil, old).Disks[0].Dir
	l.Register(dir, disklab.Cluster, 5)
	l.Sh("sync %s/CHUNKSERVER %[1]s", dir)
	f, err := os.Open(dir)
	l.Must(err)
	const fsShutdown, noLogFlush = 0x8004587d, 2
	l.Must(unix.IoctlSetPointerInt(int(f.Fd()), fsShutdown, noLogFlush))
	l.Must(f.Close())
	l.Must(l.Release(t.Context(), dir))

	if found := l.Identify(t.Context(), []string{blank, old}); len(found) != 1 || found[0].Path != old || found[0].ID != 5 {
		t.Fatalf("identified %+v", found)
	}
	former := map[uint64]machine.Disk{5: {Number: 1, Pool: "ssd"}}
	p, err := l.Check(t.Context(), Request{Paths: []string{blank, old}, Format: true, Cluster: disklab.Cluster, Former: former})
	l.Must(err)
	l.Must(p.Apply(t.Context(), -1, -1))
	want := []string{"2  " + l.mountPoint(2) + " 0", "1 ssd " + l.mountPoint(1) + " 5"}
	var got []string
	for _, d := range p.Disks {
		owner, err := chunkserver.ReadDir(d.Dir)
		l.Must(err)
		got = append(got, fmt.Sprintf("%d %s %s %d", d.Number, d.Pool, d.Dir, owner.ID))
	}
	if !slices.Equal(got, want) {
		t.Errorf("the disks are %q, want %q", got, want)
	}
}
