package setup

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// diskLab is a machine with its own fstab and mount points, and with loop devices.
type diskLab struct {
	diskHost
	t   *testing.T
	dir string
}

const labFstab = "# comment\n/dev/other  /other\text4 defaults 0 2" // without a final newline

var labCluster = bytes.Repeat([]byte{7}, 16)

// newDiskLab runs the calling test again in its own mount namespace. It returns nil in the outer process.
func newDiskLab(t *testing.T) *diskLab {
	t.Helper()
	const inside = "ASHLAR_TEST_MOUNT_NAMESPACE"
	dir := os.Getenv(inside)
	if dir == "" {
		testenv.Need(t, testenv.Root, "/dev/loop-control", "losetup", "mkfs.ext4", "mkfs.xfs")
		t.Parallel()
		c := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		c.Env = append(os.Environ(), inside+"="+t.TempDir())
		c.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
		if out, err := c.CombinedOutput(); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
		return nil
	}
	l := &diskLab{t: t, dir: dir, diskHost: diskHost{
		fstab: dir + "/fstab", crypttab: dir + "/crypttab", units: dir, mounts: dir + "/srv/ashlar", keys: dir + "/keys",
	}}
	l.must(os.WriteFile(l.fstab, []byte(labFstab), 0o640))
	return l
}

func (l *diskLab) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *diskLab) sh(format string, args ...any) string {
	l.t.Helper()
	line := fmt.Sprintf(format, args...)
	out, err := exec.Command("sh", "-ec", "PATH=$PATH:/usr/sbin:/sbin; "+line).CombinedOutput()
	if err != nil {
		l.t.Fatalf("%s: %v\n%s", line, err, out)
	}
	return string(out)
}

// loop returns a blank device on the file with a name. It disappears with the process.
func (l *diskLab) loop(name string) string {
	l.t.Helper()
	l.sh("truncate -s 4G %s/%s.img", l.dir, name)
	device := strings.TrimSpace(l.sh("losetup --find --show %s/%s.img", l.dir, name))
	_, err := unix.Open(device, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	l.must(err)
	l.sh("losetup --detach %s", device) // takes effect at the last close
	return device
}

// mounted returns a directory that is the root of a new file system.
func (l *diskLab) mounted(name string) (dir, device string) {
	dir, device = l.dir+"/"+name, l.loop(name)
	l.sh("mkfs.ext4 -q -J size=4 -E lazy_itable_init=1,lazy_journal_init=1 %s; mkdir %s; mount -o noinit_itable %[1]s %[2]s", device, dir)
	return dir, device
}

func (l *diskLab) plan(existing []machine.Disk, paths ...string) (*DiskPlan, error) {
	return l.check(l.t.Context(), DiskRequest{Paths: paths, Format: true, Existing: existing, Cluster: labCluster})
}

func (l *diskLab) add(existing []machine.Disk, paths ...string) *DiskPlan {
	l.t.Helper()
	p, err := l.plan(existing, paths...)
	l.must(err)
	l.must(p.Apply(l.t.Context(), 1234, 1234))
	return p
}

func (l *diskLab) says(got any, want string) {
	l.t.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		l.t.Errorf("no %q in: %v", want, got)
	}
}

// refuses checks that a device is refused, and is left as it was.
func (l *diskLab) refuses(device, why string) {
	l.t.Helper()
	const sum = "dd if=%s bs=1M count=1 iflag=direct status=none | cksum"
	before := l.sh(sum, device)
	_, err := l.plan(nil, device)
	l.says(err, why)
	if l.sh(sum, device) != before {
		l.t.Errorf("%s has changed", device)
	}
}

// register gives a directory the identity of a chunkserver.
func (l *diskLab) register(dir string, cluster []byte, id uint64) {
	le := binary.LittleEndian
	b := append(le.AppendUint32([]byte("ashlarcs"), 1), make([]byte, 4+16)...)
	b = append(le.AppendUint64(append(b, cluster...), id), make([]byte, 12)...)
	l.must(os.WriteFile(dir+"/CHUNKSERVER", le.AppendUint32(b, layout.CRC(b)), 0o600))
}

// tool replaces a program with a script, in which $real is the program, until the result is called.
func (l *diskLab) tool(name, script string) (undo func()) {
	real, err := findTool(name, "")
	l.must(err)
	path := filepath.Join(l.t.TempDir(), name)
	l.must(os.WriteFile(path, []byte("#!/bin/sh\nreal="+real+"\n"+script+"\n"), 0o755))
	l.t.Setenv("PATH", filepath.Dir(path)+":"+os.Getenv("PATH"))
	return func() { l.must(os.Remove(path)) }
}

func TestDiskIsFormattedOnce(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	device, alias, dir := l.loop("a"), l.dir+"/by-id", l.mountPoint(2)
	l.must(os.Symlink(device, alias))
	_, err := l.check(t.Context(), DiskRequest{Paths: []string{device}})
	l.says(err, "add --format")
	l.sh("mkdir -p %s/data", l.mountPoint(1)) // a mount would hide it
	p, err := l.plan(nil, device, alias)
	l.must(err)
	if len(p.Disks) != 1 || p.Disks[0].Dir != dir || p.Disks[0].Number != 2 || l.sh("cat %s; ls -A %s; wipefs %s", l.fstab, l.mounts, device) != labFstab+"disk-1\n" {
		t.Fatalf("the check has changed something, or planned %+v", p.Disks)
	}
	l.must(p.Apply(t.Context(), 1234, 1234))
	l.sh("echo data >%s/LOCK", dir)
	table := l.sh("cat %s", l.fstab)
	l.says(table, labFstab+"\nUUID=")
	l.says(table, ",nofail,")
	l.says(l.sh("stat -c %%u:%%a %s %s", dir, l.fstab), "1234:755\n0:640")

	// Each state is that after an interruption or a reboot.
	for _, undo := range []string{"true", "umount $d", "head -n 2 $f >$f.1; cp $f.1 $f", "umount $d; rmdir $d; cp $f.1 $f", "umount $d; mount -T $f $d"} {
		l.sh("d=%s f=%s; %s", dir, l.fstab, undo)
		l.must(p.Apply(t.Context(), 1234, 1234))
		l.sh("d=%s f=%s; %s", dir, l.fstab, undo)
		if again := l.add(nil, alias); again.Disks[0].Dir != dir || again.Disks[0].Format || l.sh("cat %s/LOCK %s", dir, l.fstab) != "data\n"+table {
			t.Errorf("after %q: %+v\n%s", undo, again.Disks, l.sh("cat %s", l.fstab))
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
	l.must(l.release(t.Context(), dir))
	l.must(l.release(t.Context(), dir))
	if got := l.sh("cat %s; ls -A %s", l.fstab, l.mounts); got != labFstab+"\ndisk-1\n" {
		t.Errorf("after the release: %s", got)
	}
	l.says(l.sh("cat %s/LOCK", l.add(nil, device).Disks[0].Dir), "data")
}

func TestInterruptedFormat(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	device := l.loop("a")
	unfinish := `printf '\001' | dd of=` + device + " bs=1 seek=126 conv=fsync status=none"
	for _, script := range []string{"exit 1", `$real "$@"; ` + unfinish + "; exit 1", "exit 1"} {
		undo := l.tool("mkfs.xfs", script)
		p, err := l.plan(nil, device)
		l.must(err)
		l.says(p.Apply(t.Context(), -1, -1), "run the command again")
		undo()
	}
	_, err := l.check(t.Context(), DiskRequest{Paths: []string{device}})
	l.says(err, "add --format")

	// It is stopped after mkfs has finished, and somebody stores data before the next run.
	undo := l.tool("mkfs.xfs", `$real "$@"; exit 1`)
	p, err := l.plan(nil, device)
	l.must(err)
	l.says(p.Apply(t.Context(), -1, -1), "cannot format")
	undo()
	l.sh("mkdir %s/m; mount %s %[1]s/m; touch %[1]s/m/precious; umount %[1]s/m", l.dir, device)
	l.refuses(device, `other data, such as "precious"`)
	l.says(p.Apply(t.Context(), -1, -1), "precious")
	l.sh("mount %[2]s %[1]s/m; rm %[1]s/m/precious; umount %[1]s/m", l.dir, device)

	l.must(l.release(t.Context(), l.add(nil, device).Disks[0].Dir))
	if left := l.sh("ls -A %s", l.mounts); left != "" {
		t.Errorf("left behind: %s", left)
	}
	l.sh("%s", unfinish) // damage to a file system that has been in use
	l.refuses(device, "has a signature (xfs)")
}

func TestUsedDeviceIsNeverFormatted(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	device := l.loop("a")
	for signature, command := range map[string]string{
		"ext4": "mkfs.ext4 -q -L ashlar -J size=4 -E lazy_itable_init=1,lazy_journal_init=1 $d", "xfs": "mkfs.xfs -q $d", "swap": "mkswap -q $d",
		"dos": `printf '\125\252' | dd of=$d bs=1 seek=510 conv=fsync`,
		// The superblock of a RAID member, version 0.90, is at the end of the device.
		"linux_raid_member": `printf '\374\116\053\251\0\0\0\0\132\0\0\0' | dd of=$d bs=64k seek=65535 conv=fsync`,
	} {
		p, err := l.plan(nil, device)
		l.must(err)
		l.sh("d=%s; %s", device, command)
		l.refuses(device, "has a signature ("+signature+")")
		l.says(p.Apply(t.Context(), -1, -1), "has a signature") // it appeared after the check
		l.sh("wipefs --all %s", device)
	}
	for _, script := range []string{"exit 1", "echo cannot probe >&2", "kill -9 $$"} {
		undo := l.tool("wipefs", script)
		l.refuses(device, "cannot be examined")
		undo()
	}

	holder := exec.Command("sleep", "1000")
	f, err := os.Open(device)
	l.must(err)
	holder.Stdin = f
	holder.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	l.must(holder.Start())
	l.refuses(device, "is open in process")
	l.must(holder.Process.Kill())
	_ = holder.Wait() // reports the signal
	claim, err := os.OpenFile(device, os.O_RDONLY|unix.O_EXCL, 0)
	l.must(err)
	l.refuses(device, "is in use")
	l.must(claim.Close())

	l.refuses(l.loop("a"), "is the same disk as "+device)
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
	l := &diskLab{t: t, dir: t.TempDir()}
	l.sys = blockdev.System{Root: l.dir}
	l.sh(`cd %s; mkdir -p proc/self sys/class/block sys/devices; touch proc/self/mountinfo; cd sys/devices
		for d in lun lun/lun1 dm-0 member parted parted/parted1 small readonly path1 path2 zram0 empty; do
			mkdir -p $d/device $d/slaves $d/holders; echo 99999999 >$d/size; echo $d >$d/dev; ln -s $PWD/$d ../class/block/
		done
		echo 'ASHLAR  ' >lun/device/vendor; echo 1 | tee lun/lun1/partition parted/parted1/partition readonly/ro
		touch dm-0/slaves/lun1 member/holders/dm-0; echo 8 >small/size; echo 0 >empty/size
		echo naa.5000 | tee path1/device/wwid path2/device/wwid`, l.dir)
	all, err := l.freeDevices(t.Context())
	l.must(err)
	want := map[string]string{
		"lun": "is an ashlar volume", "lun1": "is an ashlar volume", "dm-0": "is an ashlar volume", "member": "is part of /dev/dm-0",
		"parted": "has partitions (parted1)", "parted1": "cannot be examined", "small": "is smaller than", "readonly": "is read-only",
		"path1": "is the same disk as /dev/path2", "path2": "is the same disk as /dev/path1",
	}
	for _, d := range all {
		l.says(d.Unusable, want[filepath.Base(d.Path)])
	}
	if len(all) != len(want) {
		t.Errorf("%+v", all)
	}
}

func TestMovedDisk(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	device := l.loop("a")
	dir := l.add(nil, device).Disks[0].Dir
	l.register(dir, labCluster, 9)
	l.sh("mkdir %s/store; touch %[1]s/store/data; ln -s %s %[1]s/link", dir, l.fstab)
	l.must(l.release(t.Context(), dir))

	_, err := l.check(t.Context(), DiskRequest{Paths: []string{device}, Format: true, Cluster: make([]byte, 16)})
	l.says(err, "chunkserver 9 of another cluster")
	existing := []machine.Disk{{Number: 1, Dir: dir}} // missing
	p, err := l.check(t.Context(), DiskRequest{Paths: []string{device}, Cluster: labCluster, Existing: existing})
	l.must(err)
	l.must(p.Apply(t.Context(), 77, 77))
	if d := p.Disks[0]; d.Chunkserver != 9 || d.Number != 2 || l.sh("stat -c %%u %s/store/data %s", d.Dir, l.fstab) != "77\n0\n" {
		t.Errorf("%+v", d)
	}
	if s := l.inspect(p.Disks[0].Dir); s.Owner.ID != 9 || s.Location.Device != device || s.Space.Free == 0 {
		t.Errorf("%+v", s)
	}
	l.sh("umount %s", device)
	if s := l.inspect(p.Disks[0].Dir); !s.Missing {
		t.Errorf("%+v", s)
	}
	l.must(l.release(t.Context(), p.Disks[0].Dir))
	l.says(l.sh("tail -n 1 %s", l.fstab), "/dev/other")
}

func TestDirectories(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	dir, _ := l.mounted("d")
	l.sh(`cd %s; mkdir bind tmp unmounted plain d/full d/foreign d/own d/own/inner d/running; touch d/full/file d/running/LOCK; ln -s d/own link
		mount --bind d/own bind; mount -t tmpfs -o size=3G tmp tmp; printf '\nx %[1]s/unmounted xfs nofail\n' >>fstab`, l.dir)
	l.register(dir+"/foreign", make([]byte, 16), 3)
	l.register(dir+"/own", labCluster, 4)
	lock, err := unix.Open(dir+"/running/LOCK", unix.O_RDONLY, 0)
	l.must(err)
	l.must(unix.Flock(lock, unix.LOCK_EX))
	existing := []machine.Disk{{Number: 1, Dir: dir + "/own"}}
	for path, want := range map[string]string{
		"d/full": `other data, such as "file"`, "d/foreign": "another cluster", "d/running": "is running", "d/own/inner": "inside one another",
		"unmounted": "is not mounted", "unmounted/sub": "is not mounted", "d/a/b": "does not exist", "tmp/typo": "does not exist",
		"fstab": "neither a directory nor a block device", "d/new\n": "unprintable",
	} {
		_, err := l.plan(existing, l.dir+"/"+path)
		l.says(err, want)
	}
	_, err = l.check(t.Context(), DiskRequest{Paths: []string{dir + "/own"}})
	l.says(err, "another cluster")
	if p := l.add(existing, l.dir+"/bind", l.dir+"/link", dir+"/own/"); len(p.Disks) != 1 || !p.Disks[0].Known {
		t.Errorf("three names of one directory: %+v", p.Disks)
	}

	p := l.add(existing, dir+"/new", l.dir+"/tmp")
	for _, want := range []string{"does not mount " + dir + " at boot", "on the same disk as " + dir + "/own", "is in memory"} {
		l.says(p.Warnings, want)
	}
	if p.Disks[0].Number != 2 || p.Disks[1].Number != 3 || l.sh("ls -A %s/new; stat -c %%u %[1]s/new", dir) != "1234\n" {
		t.Errorf("%+v", p.Disks)
	}
	l.sh("echo x %s ext4 defaults >>%s", dir, l.fstab)
	l.says(l.add(nil, dir+"/new").Warnings, "lacks the option nofail")
	l.must(l.release(t.Context(), dir))
	l.says(l.sh("tail -n 1 %s; mountpoint %s", l.fstab, dir), "defaults") // not ours
	if p.mounts.Of(l.dir).Point == "/" {
		p.warnPlace(l.dir+"/plain", p.mounts.Of(l.dir))
		l.says(p.Warnings, "on the system disk")
	}
	l.sh("mount -o remount,ro,bind %s", dir)
	_, err = l.plan(nil, dir+"/new")
	l.says(err, "read-only")
}

// The user of the service owns the parent of a disk's directory, as with /var/lib/ashlar/chunkserver.
func TestLinksOfServiceUser(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	top, _ := l.mounted("d")
	dir := top + "/owned/disk"
	l.sh("cd %s; mkdir -p owned/disk system empty; touch system/file; chown -R 1234 owned", top)
	existing := []machine.Disk{{Number: 1, Dir: dir}}
	p, err := l.plan(existing, dir)
	l.must(err)

	l.sh("ln %s/system/file %s/hard", top, dir)
	l.must(p.Apply(t.Context(), 1234, 1234))
	l.sh("cd %s/owned; rm -r disk; ln -s ../system disk; ln -s ../empty new; chown -h 1234 disk new", top)
	l.says(p.Apply(t.Context(), 1234, 1234), "symbolic link")
	for _, path := range []string{dir, top + "/owned/new", top + "/owned/new/sub"} {
		_, err = l.plan(existing, path)
		l.says(err, "symbolic link")
	}
	if owners := l.sh("cd %s; stat -c %%u system system/file", top); owners != "0\n0\n" {
		t.Errorf("root's files belong to %q", owners)
	}
	l.sh("cd %s; chown 1234 empty", top) // a link to the user's own directory
	l.add(nil, top+"/owned/new")
}

// Emptying a disk's directory, as several messages advise, must not delete anything else.
func TestDiskHoldsNothingElse(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	_, err := l.plan([]machine.Disk{{Number: 1, Dir: l.mounts}}, l.loop("a"))
	l.says(err, "inside the disk "+l.mounts)
	l.says(new(DiskPlan).checkPlace(blockdev.Resolve(machine.DefaultDir), blockdev.Mount{}), "keys and metadata")
}

// A partition looks blank if its disk was formatted as a whole, and the kernel still has the old partition table.
func TestPartitionOfUsedDisk(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	device := l.loop("a")
	partition := device + "p1"
	l.sh(`printf '\125\252' | dd of=%s bs=1 seek=510 conv=fsync; addpart %[1]s 1 262144 6291456`, device)
	defer l.sh("delpart %s 1", device)
	_, err := l.plan(nil, partition)
	l.must(err)

	holder := exec.Command("sleep", "1000")
	f, err := os.Open(device)
	l.must(err)
	holder.Stdin = f
	holder.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	l.must(holder.Start())
	l.refuses(partition, "is open in process")
	l.must(holder.Process.Kill())
	_ = holder.Wait() // reports the signal

	l.sh("mkswap -q -f %s", device)
	l.refuses(partition, "is a partition of "+device+", which has a signature (swap)")
}
