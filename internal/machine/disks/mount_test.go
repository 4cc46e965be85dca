package disks

import (
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/testsupport/disklab"
)

func (l *diskLab) readTable() *Table {
	l.T.Helper()
	table, err := l.ReadTable()
	l.Must(err)
	return table
}

func (l *diskLab) scan(path string) Device {
	l.T.Helper()
	all, err := l.Devices()
	l.Must(err)
	i := slices.IndexFunc(all, func(d Device) bool { return d.Path == path })
	if i < 0 {
		l.T.Fatalf("%s is not listed", path)
	}
	return l.Scan(l.T.Context(), all[i])
}

// TestDiskIsKnownByItsUUID: a disk is mounted from the table under any name, and reading it before writes nothing.
func TestDiskIsKnownByItsUUID(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	first, second := l.Loop("first"), l.Loop("second")
	if d := l.scan(first); d.Formatted || d.Unusable != "" || !d.Whole {
		t.Errorf("a blank drive: %+v", d)
	}
	dir := l.add(nil, first).Disks[0].Dir
	l.Register(dir, disklab.Cluster, 7)
	l.Sh("umount %s; cp --sparse=always $(losetup -nO BACK-FILE %s) $(losetup -nO BACK-FILE %s)", dir, first, second)
	if places, err := l.Locate([]string{dir}); err != nil || !places[dir].Missing {
		t.Errorf("an unmounted disk: %+v, %v", places, err)
	}

	const writes = "awk '{ print $7 }' /sys/class/block/$(basename %s)/stat"
	before := l.Sh(writes, second)
	d := l.scan(second)
	entry := l.readTable().Disks[0]
	if d.UUID != entry.UUID || l.Sh(writes, second) != before {
		t.Errorf("%+v is not %+v, or was written", d, entry)
	}
	l.Must(l.Mount(t.Context(), entry, d))
	if places, err := l.Locate([]string{dir}); err != nil || places[dir].Device != second {
		t.Errorf("a mounted disk: %+v, %v", places, err)
	}
	if detached, err := l.DetachPulled(entry); detached || err != nil {
		t.Errorf("a disk that is there was detached: %v", err)
	}
	l.refuses(first, "is a copy of the disk at "+dir)

	// A script may still remove a disk that the agent has taken off the machine.
	l.Must(l.Forget(t.Context(), dir))
	for _, path := range []string{dir, second} {
		if _, err := l.find(nil, path); err != nil {
			t.Error(err)
		}
	}
	_, err := l.find(nil, l.mountPoint(9))
	l.Says(err, "not a disk of this machine")
	if table := l.readTable(); len(table.Disks)+len(table.Ignored) > 0 {
		t.Errorf("%+v", table)
	}
}

// TestOnlyBlankDriveWithSerial: the checks of a request from another machine.
func TestOnlyBlankDriveWithSerial(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	blank, used, ours := l.Loop("blank"), l.Loop("used"), l.Loop("ours")
	l.Must(l.Release(t.Context(), l.add(nil, ours).Disks[0].Dir))
	l.Sh("mkswap -q %s; mount -t tmpfs run /run; mkdir -p /run/udev/data", used)
	name := func(device, serial string) {
		l.Sh("echo E:ID_SERIAL_SHORT=%s >/run/udev/data/b$(cat /sys/class/block/$(basename %s)/dev)", serial, device)
	}
	name(blank, "BLANK")
	name(used, "USED")
	name(ours, "OURS")
	for _, c := range []struct{ path, serial, want string }{
		{blank, "BLANK", "<nil>"},
		{blank, "USED", "not a blank drive with the serial number USED"},
		{used, "USED", "has a signature (swap)"},
		{ours, "OURS", "not a blank drive"},
		{l.Dir, "BLANK", "there is no device"},
	} {
		_, err := l.Check(t.Context(), Request{Paths: []string{c.path}, Format: true, Serial: c.serial, Cluster: disklab.Cluster})
		l.Says(fmt.Sprint(err), c.want)
	}
	if d, err := l.BySerial("BLANK"); err != nil || d.Path != blank {
		t.Errorf("%+v, %v", d, err)
	}
	_, err := l.BySerial("")
	l.Says(err, "has no drive")
	name(used, "BLANK")
	_, err = l.BySerial("BLANK")
	l.Says(err, "have the same serial number")
}

// TestDiskOfEarlierRelease: a disk in fstab is in the table, and keeps its line until it leaves the machine.
func TestDiskOfEarlierRelease(t *testing.T) {
	l := newDiskLab(t)
	if l == nil {
		return
	}
	device := l.Loop("a")
	dir := l.add(nil, device).Disks[0].Dir
	entry := l.readTable().Disks[0]
	encrypted := Entry{UUID: newUUID(), Encrypted: true, Dir: l.mountPoint(2)}
	const options = " xfs noatime,nofail,x-systemd.device-timeout=30s,x-ashlar.disk 0 0\n"
	kept := labFstab + "\n" + mappingPrefix + encrypted.UUID + " " + encrypted.Dir + options
	lines := kept + "UUID=" + entry.UUID + " " + dir + options
	l.Must(os.WriteFile(l.fstab, []byte(lines), 0o640))
	l.Must(os.Remove(l.table))
	if got := l.readTable().Disks; !slices.Equal(got, []Entry{encrypted, entry}) {
		t.Errorf("the table has %+v", got)
	}
	if p := l.add([]machine.Disk{{Number: 1, Dir: dir}}, device); !p.Disks[0].Known || l.Sh("cat %s", l.fstab) != lines {
		t.Errorf("%+v", p.Disks)
	}
	l.Must(l.Release(t.Context(), dir))
	table := l.readTable()
	if !slices.Equal(table.Disks, []Entry{encrypted}) || !slices.Equal(table.Ignored, []string{entry.UUID}) {
		t.Errorf("after the release: %+v", table)
	}
	if got := l.Sh("cat %s; stat -c %%a %[1]s", l.fstab); got != kept+"640\n" {
		t.Errorf("fstab after the release:\n%s", got)
	}
}
