package blockdev

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// System is a machine's view of its devices and mounts.
type System struct {
	// Root is the directory that contains sys, proc and run. It is empty except in tests.
	Root string
}

func (s System) path(parts ...string) string {
	return filepath.Join(append([]string{cmp.Or(s.Root, "/")}, parts...)...)
}

// Device is a block device.
type Device struct {
	// Name is the kernel's name, such as sdb1 or dm-0, and Path the usual one, such as /dev/sdb1 or /dev/mapper/data.
	Name, Path string
	// Number is MAJOR:MINOR.
	Number string
	// Size is in bytes.
	Size     int64
	ReadOnly bool
	// Hidden marks a device without a node in /dev, such as one path of an NVMe namespace.
	Hidden bool
	// Rotational means that the device is known to be a hard disk.
	Rotational bool
	// Multipath marks a device whose Members are paths to one drive.
	Multipath bool
	// Parent is the name of a partition's disk, and empty for other devices.
	Parent string
	// Partitions, Holders and Members are the names of the device's partitions, of the devices that are built from it,
	// and of those from which it is built.
	Partitions, Holders, Members []string
	// Vendor, Model and Serial are empty unless the device is a whole disk that reports them.
	Vendor, Model, Serial string
	// BackingFile is the file of a loop device.
	BackingFile string
	// Medium is equal for devices that are paths to the same storage, or empty if that is unknown.
	Medium string
}

// Devices returns all block devices, sorted by name.
func (s System) Devices() ([]Device, error) {
	entries, err := os.ReadDir(s.path("sys/class/block"))
	if err != nil {
		return nil, err
	}
	var all []Device
	for _, e := range entries {
		d, err := s.Device(e.Name())
		if errors.Is(err, fs.ErrNotExist) {
			continue // just removed
		}
		if err != nil {
			return nil, err
		}
		all = append(all, d)
	}
	return all, nil
}

// ByNumber returns the device with the number MAJOR:MINOR.
func (s System) ByNumber(number string) (Device, error) {
	target, err := os.Readlink(s.path("sys/dev/block", number))
	if err != nil {
		return Device{}, err
	}
	return s.Device(filepath.Base(target))
}

// Device returns the device with a kernel name.
func (s System) Device(name string) (Device, error) {
	dir, err := filepath.EvalSymlinks(s.path("sys/class/block", name))
	if err != nil {
		return Device{}, err
	}
	size, err := os.ReadFile(filepath.Join(dir, "size"))
	if err != nil {
		return Device{}, err
	}
	sectors, err := strconv.ParseInt(strings.TrimSpace(string(size)), 10, 54)
	if err != nil {
		return Device{}, fmt.Errorf("the size of %s: %w", name, err)
	}
	d := Device{
		Name: name, Path: "/dev/" + strings.ReplaceAll(name, "!", "/"), Number: attribute(dir, "dev"), Size: sectors * 512,
		ReadOnly: attribute(dir, "ro") == "1", Hidden: attribute(dir, "hidden") == "1", BackingFile: attribute(dir, "loop/backing_file"),
	}
	if mapped := attribute(dir, "dm/name"); mapped != "" {
		d.Path = "/dev/mapper/" + mapped
		d.Multipath = strings.HasPrefix(attribute(dir, "dm/uuid"), "mpath-")
	}
	if attribute(dir, "partition") != "" {
		d.Parent = filepath.Base(filepath.Dir(dir))
	} else {
		s.identify(&d, dir)
	}
	children, err1 := names(dir)
	holders, err2 := names(filepath.Join(dir, "holders"))
	members, err3 := names(filepath.Join(dir, "slaves"))
	d.Holders, d.Members = holders, members
	d.Partitions = slices.DeleteFunc(children, func(c string) bool { return !strings.HasPrefix(c, name) || attribute(dir, c+"/partition") == "" })
	return d, errors.Join(err1, err2, err3)
}

// identify reads what a whole disk reports about itself. NVMe, virtio and SCSI each keep it in different files.
func (s System) identify(d *Device, dir string) {
	d.Vendor, d.Model = clean(attribute(dir, "device/vendor"), textMax), attribute(dir, "device/model")
	// libata reports the vendor ATA for all disks, and virtio a PCI id.
	if d.Vendor != "ATA" && !strings.HasPrefix(d.Vendor, "0x") && !strings.HasPrefix(d.Model, d.Vendor) {
		d.Model = d.Vendor + " " + d.Model
	}
	d.Model = clean(d.Model, textMax)
	d.Rotational = rotates(d, dir)
	page := ""
	if b, err := os.ReadFile(filepath.Join(dir, "device/vpd_pg80")); err == nil && len(b) > 4 {
		page = clean(string(b[4:min(len(b), 4+int(b[2])<<8+int(b[3]))]), textMax) // SPC-4, Unit Serial Number VPD page
	}
	d.Serial = clean(cmp.Or(attribute(dir, "serial"), attribute(dir, "device/serial"), page, s.udev(d.Number, "ID_SERIAL_SHORT")), textMax)
	wwid := cmp.Or(attribute(dir, "wwid"), attribute(dir, "device/wwid"))
	switch kind, _, _ := strings.Cut(wwid, "."); {
	case kind == "naa", kind == "eui", kind == "uuid": // other kinds are not always unique
		d.Medium = wwid
	case d.BackingFile != "" && !strings.HasSuffix(d.BackingFile, " (deleted)"):
		d.Medium = d.BackingFile + "@" + attribute(dir, "loop/offset")
	}
}

// virtualModels begin the models of the SCSI and SATA disks of hypervisors.
var virtualModels = []string{"QEMU ", "VMware ", "Msft ", "Google ", "VBOX ", "NUTANIX "}

// rotates reports whether a whole disk is a hard disk. Linux says so of every disk that does not deny it, and virtual disks
// do not, whatever stores them.
func rotates(d *Device, dir string) bool {
	if attribute(dir, "queue/rotational") != "1" {
		return false
	}
	// SBC-3, Block Device Characteristics VPD page. Not all disks have it, and older kernels do not show it.
	const slowestRate = 0x401 // 0 is "not reported", which a controller or a bridge may say of a hard disk too
	if page, err := os.ReadFile(filepath.Join(dir, "device/vpd_pgb1")); err == nil && len(page) >= 6 && binary.BigEndian.Uint16(page[4:]) >= slowestRate {
		return true
	}
	virtual := strings.HasPrefix(d.Name, "vd") || strings.HasPrefix(d.Name, "xvd") || d.BackingFile != "" || strings.Contains(dir, "/virtio") ||
		slices.ContainsFunc(virtualModels, func(prefix string) bool { return strings.HasPrefix(d.Model, prefix) })
	return !virtual
}

// udev returns a property of a device from udev's database, or "".
func (s System) udev(number, key string) string {
	for line := range strings.Lines(attribute(s.path("run/udev/data"), "b"+number)) {
		if value, ok := strings.CutPrefix(line, "E:"+key+"="); ok {
			return value
		}
	}
	return ""
}

// Ready reports whether udev has examined a device, and has not reserved it as one path of a multipath device or the like.
// Without udev, every device is ready.
func (s System) Ready(d Device) bool {
	if _, err := os.Stat(s.path("run/udev/control")); err != nil {
		return true
	}
	return !s.Changed(d).IsZero() && s.udev(d.Number, "SYSTEMD_READY") != "0"
}

// Changed returns when udev last examined a device, which it does after a program has written to it. It is zero if udev has not.
func (s System) Changed(d Device) time.Time {
	info, err := os.Stat(s.path("run/udev/data", "b"+d.Number))
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// attribute returns the content of an optional file, or "".
func attribute(dir, name string) string {
	b, _ := os.ReadFile(filepath.Join(dir, name)) // most attributes exist only for some drivers
	return strings.Trim(string(b), " \n\x00")
}

// names lists an optional directory.
func names(dir string) (out []string, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		out = append(out, e.Name())
	}
	return out, err
}

// lower returns the names of the devices that store d directly.
func (d Device) lower() []string {
	if d.Parent != "" {
		return []string{d.Parent}
	}
	return d.Members
}

// Below returns the whole disks that store d, through partitions, the device mapper and RAID. For such a disk, that
// is d itself.
func (s System) Below(d Device) []Device {
	var out []Device
	seen := map[string]bool{d.Name: true}
	for queue := []Device{d}; len(queue) > 0; queue = queue[1:] {
		lower := queue[0].lower()
		if len(lower) == 0 {
			out = append(out, queue[0])
		}
		for _, name := range lower {
			if next, err := s.Device(name); err == nil && !seen[name] { // a failed member may be gone
				seen[name] = true
				queue = append(queue, next)
			}
		}
	}
	slices.SortFunc(out, func(a, b Device) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

// Describe returns the location of a device, without machine and directory.
func (s System) Describe(d Device) Location {
	l := Location{Device: d.Path, Encrypted: s.encrypted(d, stackMax)}
	for _, b := range s.Below(d) {
		l.Drives = append(l.Drives, Drive{Device: b.Path, Model: b.Model, Serial: b.Serial})
	}
	return l.Clean()
}

// Locate returns the location of a directory, without the machine. It leaves out what it cannot determine.
func (s System) Locate(dir string) Location {
	if abs, err := filepath.Abs(dir); err == nil {
		dir = abs
	}
	var l Location
	if d, ok := s.deviceOfDir(dir); ok {
		l = s.Describe(d)
	}
	l.Dir = dir
	return l.Clean()
}

func (s System) deviceOfDir(dir string) (Device, bool) {
	mounts, _ := s.Mounts() // without procfs, no device is known
	return s.DeviceOf(mounts.Of(Resolve(dir)))
}

// OnHardDisk reports whether a drive below a directory is known to be a hard disk.
func (s System) OnHardDisk(dir string) bool {
	if abs, err := filepath.Abs(dir); err == nil {
		dir = abs
	}
	d, ok := s.deviceOfDir(dir)
	return ok && slices.ContainsFunc(s.Below(d), func(drive Device) bool { return drive.Rotational })
}
