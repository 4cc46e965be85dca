package blockdev

import (
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"unicode"
)

// fakeSystem builds sysfs and mountinfo. A key of devices is NAME, or DISK/NAME for a partition, and its value has
// the device's files.
func fakeSystem(t *testing.T, mountinfo string, devices map[string]map[string]string) System {
	t.Helper()
	s := System{Root: t.TempDir()}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	write := func(path, content string) {
		must(os.MkdirAll(filepath.Dir(path), 0o755))
		must(os.WriteFile(path, []byte(content), 0o644))
	}
	write(s.path("proc/self/mountinfo"), mountinfo)
	write(s.path("run/udev/data/b8:64"), "S:disk/by-id/usb\nE:ID_SERIAL=Long_USB123\nE:ID_SERIAL_SHORT=USB123\nE:ID_TYPE=disk\n")
	must(os.MkdirAll(s.path("sys/class/block"), 0o755))
	must(os.MkdirAll(s.path("sys/dev/block"), 0o755))
	for name, files := range devices {
		dir := s.path("sys/devices/block", name)
		write(dir+"/size", "2048\n")
		for file, content := range files {
			write(dir+"/"+file, content+"\n")
		}
		must(os.Symlink(dir, s.path("sys/class/block", filepath.Base(name))))
		must(os.Symlink(dir, s.path("sys/dev/block", files["dev"])))
	}
	return s
}

func scsi(number, vendor, model, serial string) map[string]string {
	return map[string]string{"dev": number, "device/vendor": vendor, "device/model": model, "device/vpd_pg80": "\x00\x80\x00" + string(rune(len(serial))) + serial}
}

func TestLocate(t *testing.T) {
	s := fakeSystem(t, `30 25 8:1 / /x/sata rw - xfs /dev/sda1 rw
25 1 254:0 / / rw - ext4 /dev/vda rw
31 25 259:1 / /x/with\040space rw shared:5 - xfs /dev/nvme0n1p1 rw
32 25 253:1 / /x/crypt rw - xfs /dev/mapper/secret rw
33 25 253:2 / /x/multipath rw - xfs /dev/mapper/mpatha rw
34 25 0:40 /@data /x/btrfs rw - btrfs /dev/sde rw
35 25 0:41 / /x/tmp rw - tmpfs  rw
36 25 8:1 / /x/over/below rw - xfs /dev/sda1 rw
37 25 8:1 / /x/over rw - xfs /dev/sda1 rw
38 37 259:1 / /x/over rw - xfs /dev/nvme0n1p1 rw
39 25 8:200 / /x/pulled rw - xfs /dev/sde rw
`, map[string]map[string]string{
		"vda": {"dev": "254:0", "serial": "root-disk", "device/vendor": "0x1af4"},
		"sda": scsi("8:0", "ATA     ", "Samsung SSD 860 ", "     S3Z9NB0K  "), "sda/sda1": {"dev": "8:1", "partition": "1"},
		"sdb": scsi("8:16", "SEAGATE ", "ST4000NM0025", "ZC1"), "sdb/sdb2": {"dev": "8:18", "partition": "2"},
		"sdc": scsi("8:32", "HGST", "HUS726", "K1"), "sdd": scsi("8:48", "HGST", "HUS726", "K1"),
		"sde":     {"dev": "8:64"},
		"nvme0n1": {"dev": "259:0", "device/model": "INTEL SSDPE2KX   ", "device/serial": "PHLJ9   "}, "nvme0n1/nvme0n1p1": {"dev": "259:1", "partition": "1"},
		"dm-0": {"dev": "253:0", "dm/name": "vg-lv", "slaves/sdb2": "", "slaves/sda1": "", "slaves/gone": ""},
		"dm-1": {"dev": "253:1", "dm/name": "secret", "slaves/dm-0": ""},
		"dm-2": {"dev": "253:2", "dm/name": "mpatha", "slaves/sdc": "", "slaves/sdd": ""},
	})
	for dir, want := range map[string][2]string{
		"/x/sata/d":     {", /dev/sda1, serial S3Z9NB0K", "Samsung SSD 860"},
		"/x/sata2":      {", /dev/vda, serial root-disk", ""},
		"/x/with space": {", /dev/nvme0n1p1, serial PHLJ9", "INTEL SSDPE2KX"},
		"/x/crypt":      {", /dev/mapper/secret on /dev/sda + /dev/sdb, serial S3Z9NB0K + ZC1", "Samsung SSD 860 + SEAGATE ST4000NM0025"},
		"/x/multipath":  {", /dev/mapper/mpatha on /dev/sdc + /dev/sdd, serial K1", "HGST HUS726"},
		"/x/btrfs":      {", /dev/sde, serial USB123", ""},
		"/x/over/below": {", /dev/nvme0n1p1, serial PHLJ9", "INTEL SSDPE2KX"},
		"/x/tmp":        {},
		"/x/pulled":     {},
	} {
		if l := s.Locate(dir); l.String() != dir+want[0] || l.Models() != want[1] {
			t.Errorf("%s: %q, model %q; want %q", dir, l, l.Models(), want)
		}
	}
	if d, err := s.Device("sda"); err != nil || !reflect.DeepEqual(d.Partitions, []string{"sda1"}) || d.Size != 1<<20 {
		t.Errorf("%+v, %v", d, err)
	}
	if l := (System{Root: t.TempDir()}).Locate("/x"); l.String() != "/x" {
		t.Errorf("without procfs: %q", l)
	}
}

func TestTextOfDevicesIsCleaned(t *testing.T) {
	s := fakeSystem(t, "1 0 8:0 / / rw - xfs /dev/sda rw\n", map[string]map[string]string{"sda": {
		"dev": "8:0", "device/model": "a\x1b[2J\n\xff\u202e" + strings.Repeat("ä", 4000),
		"device/vpd_pg80": "\x00\x80\xff\xffS\x00N", // the length exceeds the page
	}})
	l := s.Locate("/x")
	if d := l.Drives[0]; d.Serial != "S?N" || !strings.HasPrefix(d.Model, "a?[2J???ä") || len([]rune(d.Model)) != textMax {
		t.Errorf("%q", d)
	}
	l.Drives = make([]Drive, 1000)
	l.Machine = "m\r1"
	l = l.Clean()
	if again := l.Clean(); len(l.Drives) != drivesMax || !again.Equal(&l) || strings.ContainsFunc(l.String(), unicode.IsControl) {
		t.Errorf("%q", l)
	}
}

func TestOddMountHidesNoOther(t *testing.T) {
	long := "2 1 0:50 / /overlay rw - overlay overlay rw,lowerdir=" + strings.Repeat("/layer:", 20000)
	var points []string
	for _, m := range ParseMountinfo("malformed\n" + long + "\n3 1 8:1 / /a\\040b rw - xfs /dev/sda1 rw\n") {
		points = append(points, m.Mountpoint)
	}
	if !slices.Equal(points, []string{"/overlay", "/a b"}) {
		t.Errorf("the mount points are %q", points)
	}
}

func TestOnHardDisk(t *testing.T) {
	s := fakeSystem(t, `25 1 254:0 / / rw - ext4 /dev/vda rw
30 25 8:1 / /x/hdd rw - xfs /dev/sda1 rw
31 25 8:16 / /x/ssd rw - xfs /dev/sdb rw
32 25 253:0 / /x/both rw - xfs /dev/mapper/both rw
33 25 7:0 / /x/loop rw - xfs /dev/loop0 rw
34 25 0:41 / /x/tmp rw - tmpfs  rw
35 25 8:32 / /x/7200 rw - xfs /dev/sdc rw
36 25 8:48 / /x/no-rate rw - xfs /dev/sdd rw
37 25 8:64 / /x/vmware rw - xfs /dev/sde rw
38 25 8:80 / /x/controller rw - xfs /dev/sdf rw
39 25 8:96 / /x/cloud rw - xfs /dev/sdg rw
`, map[string]map[string]string{
		"virtio2/host0/sdg": {"dev": "8:96", "queue/rotational": "1", "device/vendor": "HC", "device/vpd_pgb1": "\x00\xb1\x00\x3c\x00\x00"},

		"sdf": {"dev": "8:80", "queue/rotational": "1", "device/vendor": "DELL", "device/vpd_pgb1": "\x00\xb1\x00\x3c\x00\x00"},
		"sdc": {"dev": "8:32", "queue/rotational": "1", "device/vendor": "QEMU", "device/vpd_pgb1": "\x00\xb1\x00\x3c\x1c\x20"},
		"sdd": {"dev": "8:48", "queue/rotational": "1", "device/vendor": "QEMU", "device/model": "QEMU HARDDISK", "device/vpd_pgb1": "\x00\xb1\x00\x3c\x00\x00"},
		"sde": {"dev": "8:64", "queue/rotational": "1", "device/vendor": "VMware  ", "device/model": "Virtual disk    "},
		"vda": {"dev": "254:0", "queue/rotational": "1"},
		"sda": {"dev": "8:0", "queue/rotational": "1"}, "sda/sda1": {"dev": "8:1", "partition": "1"},
		"sdb":   {"dev": "8:16", "queue/rotational": "0"},
		"dm-0":  {"dev": "253:0", "dm/name": "both", "slaves/sda1": "", "slaves/sdb": ""},
		"loop0": {"dev": "7:0", "queue/rotational": "1", "loop/backing_file": "/image"},
	})
	for dir, want := range map[string]bool{
		"/x/hdd/d": true, "/x/both": true, "/x/7200": true, "/x/controller": true,
		"/x/ssd": false, "/x/loop": false, "/x/tmp": false, "/x": false, "/x/no-rate": false, "/x/vmware": false, "/x/cloud": false,
	} {
		if got := s.OnHardDisk(dir); got != want {
			t.Errorf("%s: %v", dir, got)
		}
	}
}
