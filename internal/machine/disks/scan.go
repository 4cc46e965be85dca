package disks

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
)

// Device is a block device that is not a disk of the machine.
type Device struct {
	Path string
	// Size is in bytes.
	Size          int64
	Model, Serial string
	// Whole means that the device is a drive or its multipath device, and not a partition, a logical volume or a RAID.
	Whole bool
	// Formatted means that ashlar has formatted the device, so it is added with its data. UUID is as in Entry then.
	Formatted bool
	UUID      string
	// Encrypted means that it has encrypted the device too.
	Encrypted bool
	// UnknownData means that the device has no signature, but is not blank. It is formatted only with Request.Erase.
	UnknownData bool
	// Unusable is the reason why the device cannot be added, or empty.
	Unusable string
	// Busy means that it is unusable only because it is open elsewhere, which may pass.
	Busy bool
	// Stamp changes when the device is replaced, used, or written by a program that udev notices.
	Stamp string

	node blockdev.Device
}

// FreeDevices returns the machine's block devices, and says which of them can be added. It leaves out those that ashlar
// has mounted, and those without a medium.
func FreeDevices(ctx context.Context) ([]Device, error) { return ThisHost().freeDevices(ctx) }

func (h Host) freeDevices(ctx context.Context) ([]Device, error) {
	mounts, err1 := h.sys.Mounts()
	all, err2 := h.devices(mounts)
	if err := errors.Join(err1, err2); err != nil {
		return nil, fmt.Errorf("cannot list the block devices: %w", err)
	}
	var out []Device
	for _, d := range all {
		if h.ownMount(mounts, d.node) == "" {
			out = append(out, d.with(h.probe(ctx, d.node)))
		}
	}
	return out, nil
}

// Generation returns a value that changes when the result of Devices may have. It costs much less.
func (h Host) Generation() string {
	events, _ := os.ReadFile("/sys/kernel/uevent_seqnum") // each part is optional
	mounts, _ := os.ReadFile("/proc/self/mountinfo")
	generation := string(events) + string(mounts)
	for _, dir := range []string{"/dev", "/run/udev/data"} {
		if info, err := os.Stat(dir); err == nil {
			generation += info.ModTime().String()
		}
	}
	return generation
}

// Devices returns the block devices that are ready for use, without their content. It leaves out attached volumes and the paths
// of multipath devices, and opens none.
func (h Host) Devices() ([]Device, error) {
	mounts, err1 := h.sys.Mounts()
	all, err2 := h.devices(mounts)
	if err := errors.Join(err1, err2); err != nil {
		return nil, fmt.Errorf("cannot list the block devices: %w", err)
	}
	var paths []string
	for _, d := range all {
		if d.node.Multipath {
			paths = append(paths, d.node.Members...)
		}
	}
	return slices.DeleteFunc(all, func(d Device) bool {
		return slices.Contains(paths, d.node.Name) || !isNode(d.node.Path, d.node.Number) || !h.sys.Ready(d.node) || h.isVolume(d.node)
	}), nil
}

func (h Host) devices(mounts blockdev.Mounts) (out []Device, err error) {
	all, err := h.sys.Devices()
	for _, d := range all {
		if d.Size == 0 || d.Hidden || h.inMemory(d) || mappingUUID(d.Path) != "" {
			continue
		}
		l := h.sys.Describe(d)
		points := h.mountPoints(mounts, h.inner(d))
		out = append(out, Device{
			Path: l.Device, Size: d.Size, Model: l.Models(), Serial: l.Serials(), Whole: isWhole(d),
			Stamp: fmt.Sprint(d, points, h.sys.Changed(d)), node: d,
		})
	}
	return out, err
}

func isWhole(d blockdev.Device) bool { return d.Multipath || d.Parent == "" && len(d.Members) == 0 }

// with adds the result of a probe.
func (d Device) with(c deviceContent, err error) Device {
	d.UUID = c.uuid
	d.Formatted = c.uuid != ""
	d.Encrypted = d.Formatted && c.encrypted
	d.UnknownData = c.unknownData && err == nil
	if refusal := (*unusableError)(nil); errors.As(err, &refusal) {
		d.Unusable = refusal.reason
		d.Busy = refusal.busy
	}
	return d
}

// Scan adds the content of a device. A disk that ashlar has formatted gets its UUID even if it is unusable. Scan only reads, and
// opens exclusively only such a disk, so it does not disturb other programs. Check examines a device more closely before it is used.
func (h Host) Scan(ctx context.Context, d Device) Device {
	c, err := h.scan(ctx, d)
	if err != nil && c.uuid == "" {
		c, _, _ = readIdentity(d.node) // err is the better reason
	}
	return d.with(c, probeError(err))
}

func (h Host) scan(ctx context.Context, d Device) (deviceContent, error) {
	mounts, err := h.sys.Mounts()
	if err != nil {
		return deviceContent{}, err
	}
	if h.ownMount(mounts, d.node) != "" || h.inner(d.node).Number != d.node.Number {
		c, _, err := h.examine(ctx, mounts, &Planned{Path: d.Path, device: d.node})
		return c, err
	}
	if err := h.checkKind(d.node); err != nil {
		return deviceContent{}, err
	}
	if !d.Whole && !hasLabel(d.node) { // a hypervisor has hundreds of logical volumes
		return deviceContent{}, unusable(useAnother, "is not a whole drive")
	}
	if err := h.checkUnclaimed(d.node); err != nil {
		return deviceContent{}, err
	}
	c, err := h.readContent(ctx, d.node)
	if err != nil {
		return c, err
	}
	return retryWhileBusy(func() (deviceContent, error) {
		if err := h.checkUnopened(d.node); err != nil || c.uuid == "" {
			return c, err
		}
		return c, checkExclusive(d.node)
	})
}

// hasLabel reports whether a device can be read, and has a file system or a LUKS header that ashlar has made.
func hasLabel(d blockdev.Device) bool {
	b, err := readStart(d, headerBytes)
	if err != nil {
		return false
	}
	sb, _ := parseSuperblock(b) // zero for other content
	return sb.label == diskLabel || parseLUKSHeader(b).uuid != ""
}

// BySerial returns the only drive with a serial number.
func (h Host) BySerial(serial string) (Device, error) {
	all, err := h.Devices()
	if err != nil {
		return Device{}, err
	}
	all = slices.DeleteFunc(all, func(d Device) bool { return !d.Whole || d.Serial == "" || d.Serial != serial })
	host, _ := os.Hostname() // only for the message
	switch len(all) {
	case 0:
		return Device{}, fmt.Errorf("%s has no drive with the serial number %q: see ashlar disk list", host, serial)
	case 1:
		return all[0], nil
	}
	var paths []string
	for _, d := range all {
		paths = append(paths, d.Path)
	}
	return Device{}, fmt.Errorf("%s have the same serial number: run ashlar disk add DEVICE --format on %s", strings.Join(paths, " and "), host)
}
