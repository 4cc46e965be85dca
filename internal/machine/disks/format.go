package disks

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"uuid"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// A device becomes a disk in these steps. The next run recognizes each of them:
//
//  1. A marker file records a random UUID.
//  2. mkfs.xfs makes a file system with that UUID and the label diskLabel. Until it is done, the superblock has a flag
//     with which the kernel refuses to mount it. A file system with the flag and the UUID of a marker has therefore
//     never held data, and is the only one that is formatted again.
//  3. The marker is removed.
//  4. The file system is mounted, and its content is checked like that of a directory.
//  5. The table gets an entry.

// diskLabel is the label of the file systems that ashlar makes. It permits mounting a device, never formatting it.
const diskLabel = "ashlar"

// superblock has the fields of an XFS superblock that identify the file system.
type superblock struct {
	uuid, label string
	inProgress  bool
	// size is that of the file system, in bytes.
	size int64
}

// parseSuperblock decodes the first sector of a device (struct xfs_dsb), and reports whether it holds XFS.
func parseSuperblock(b []byte) (superblock, bool) {
	if string(b[:4]) != "XFSB" {
		return superblock{}, false
	}
	return superblock{
		uuid: uuid.UUID(b[32:48]).String(), label: string(bytes.TrimRight(b[108:120], "\x00")), inProgress: b[126] != 0,
		size: int64(binary.BigEndian.Uint32(b[4:])) * int64(binary.BigEndian.Uint64(b[8:])),
	}, true
}

func readSuperblock(d blockdev.Device) (superblock, error) {
	b, err := readStart(d, vfs.DirectAlign)
	if err != nil {
		return superblock{}, err
	}
	sb, _ := parseSuperblock(b) // zero for other content
	return sb, nil
}

// readStart returns the first bytes of a device. size is a multiple of vfs.DirectAlign.
func readStart(d blockdev.Device, size int) ([]byte, error) {
	f, err := openDevice(d, 0)
	if err != nil {
		return nil, err
	}
	b := vfs.Aligned(size)
	_, err = f.ReadAt(b, 0)
	return b, errors.Join(err, f.Close())
}

func newUUID() string { return uuid.NewV4().String() }

func (h Host) marker(uuid string) string { return filepath.Join(h.mounts, ".formatting-"+uuid) }

func (h Host) isFormatting(uuid string) bool {
	_, err := os.Lstat(h.marker(uuid))
	return err == nil
}

// ownMount returns the directory disk-N at which a device, or its mapping, is mounted, or "".
func (h Host) ownMount(mounts blockdev.Mounts, d blockdev.Device) string {
	d = h.inner(d)
	for _, point := range h.mountPoints(mounts, d) {
		if h.mountNumber(point) != 0 && mounts.Of(point).Number == d.Number {
			return point
		}
	}
	return ""
}

// examine is like probe, but also accepts a device that ashlar has mounted, and returns its mount point.
func (h Host) examine(ctx context.Context, mounts blockdev.Mounts, d *Planned) (c deviceContent, mounted string, err error) {
	if point := h.ownMount(mounts, d.device); point != "" {
		if uuid := mappingUUID(h.inner(d.device).Path); uuid != "" {
			return deviceContent{uuid: uuid, encrypted: true}, point, nil
		}
		if sb, err := readSuperblock(d.device); err == nil && sb.label == diskLabel {
			return deviceContent{uuid: sb.uuid}, point, nil
		}
	}
	c, err = retryWhileBusy(func() (deviceContent, error) { return h.probe(ctx, d.device) })
	if err != nil {
		return c, "", fmt.Errorf("%s %w", d.Path, err)
	}
	return c, "", nil
}

// retryWhileBusy repeats a probe for up to busyMax while the device is open elsewhere. It then returns the most frequent
// refusal, because the last one may name a process that had the device open only for a moment.
func retryWhileBusy(probe func() (deviceContent, error)) (deviceContent, error) {
	var frequent error
	counts := map[string]int{}
	for end := time.Now().Add(busyMax); ; time.Sleep(busyMax / 20) {
		c, err := probe()
		if refusal := (*unusableError)(nil); !errors.As(err, &refusal) || !refusal.busy {
			return c, err
		}
		counts[err.Error()]++
		if frequent == nil || counts[err.Error()] > counts[frequent.Error()] {
			frequent = err
		}
		if time.Now().After(end) {
			return c, frequent
		}
	}
}

// busyMax is how long a device may be open elsewhere before it is refused. udev, blkid and monitoring agents open devices
// for a moment.
const busyMax = time.Second

// examine is Host.examine, but refuses a content that the request excludes.
func (p *Plan) examine(ctx context.Context, mounts blockdev.Mounts, d *Planned) (c deviceContent, mounted string, err error) {
	c, mounted, err = p.host.examine(ctx, mounts, d)
	switch {
	case err != nil:
	case p.request.UUID != "" && c.uuid != p.request.UUID:
		err = fmt.Errorf("%s no longer has the UUID %s: see ashlar disk list", d.Path, p.request.UUID)
	case c.unknownData && !p.request.Erase:
		flags := "--format --erase"
		if p.request.Format {
			flags = "--erase"
		}
		err = fmt.Errorf("%s has unknown data, which formatting would destroy: use a blank drive or, if that data is no longer needed, add %s", d.Path, flags)
	}
	return c, mounted, err
}

// checkDevice checks the device of d, and chooses its mount point.
func (p *Plan) checkDevice(ctx context.Context, d *Planned) error {
	c, mounted, err := p.examine(ctx, p.mounts, d)
	if err != nil {
		return err
	}
	d.Format = c.uuid == ""
	d.Encrypted = c.encrypted
	if p.request.Serial != "" && (!d.Format || d.location.Serials() != p.request.Serial) {
		return fmt.Errorf("%s is not a blank drive with the serial number %s: run ashlar disk add %[1]s on its machine to see why", d.Path, p.request.Serial)
	}
	if d.Format {
		d.Encrypted = p.request.encrypts()
		if !p.request.Format {
			return fmt.Errorf("%s has no file system: add --format to format it with XFS", d.Path)
		}
		if _, err := findTool("mkfs.xfs", "xfsprogs"); err != nil {
			return err
		}
	}
	d.Dir = mounted
	if point := p.expected.pointOf(c.uuid); point != "" && !d.Format && mounted == "" {
		d.Dir = point
		if _, own := p.expected.Holding(point); own && p.mounts.Of(point).Point == point {
			return fmt.Errorf("%s is a copy of the disk at %s: unplug it or, if its data is not needed, %s", d.Path, point, d.HowToErase())
		}
		if p.host.mountNumber(d.Dir) == 0 || p.mounts.Of(d.Dir).Point == d.Dir {
			return fmt.Errorf("%s mounts the file system of %s at %s: specify that directory instead, or remove the line", p.host.fstab, d.Path, d.Dir)
		}
	}
	if d.Dir == "" && d.Number != 0 && p.vacant(d.Number) {
		d.Dir = p.host.mountPoint(d.Number)
	} else if d.Dir == "" {
		d.Dir = p.host.mountPoint(p.freeNumber(p.vacant))
	}
	p.recognize(d)
	if !d.Known {
		for _, o := range p.Config() {
			if blockdev.Within(d.Dir, blockdev.Resolve(o.Dir)) {
				return fmt.Errorf("%s would be mounted at %s, inside the disk %s: mount it elsewhere yourself, and specify that directory", d.Path, d.Dir, o.Dir)
			}
		}
		if n := p.host.mountNumber(d.Dir); d.Number == 0 && !p.taken(n) {
			d.Number = n
		}
		if overlap(p.host.drives(d.device), p.storage(p.mounts.Of("/"))) {
			p.warn("%s is on the system disk, so volumes can slow the system down. Use a separate disk in production.", d.Path)
		}
	}
	switch {
	case mounted != "":
		return p.checkContent(d, mounted)
	case !d.Format:
		return p.host.withFileSystem(ctx, d.device, c, func(device string) error {
			return peek(device, func(dir string) error { return p.checkContent(d, dir) })
		})
	}
	return nil
}

// vacant reports whether nothing claims the mount point with a number, and a mount there would hide nothing.
func (p *Plan) vacant(number int) bool {
	point := p.host.mountPoint(number)
	if slices.Contains(p.expected.points(), point) || p.mounts.Of(point).Point == point {
		return false
	}
	entries, _ := os.ReadDir(point) // it usually does not exist
	return len(entries) == 0 && !slices.ContainsFunc(p.Config(), func(d machine.Disk) bool { return blockdev.Within(d.Dir, point) })
}

// peek calls f with a directory that shows the XFS on a device, without replaying its log. If the mount fails, for example
// before Linux 5.2, f is not called: Apply repeats the check.
func peek(device string, f func(dir string) error) error {
	dir, release, err := mountHidden(device, false)
	if err != nil {
		return nil
	}
	defer release()
	return f(dir)
}

// mountHidden returns a directory that shows the XFS on a device until release is called. The mount is read-only, and is
// in no mount table. Without replay it writes nothing, and may lack the last changes before a power cut.
func mountHidden(device string, replay bool) (dir string, release func(), err error) {
	config, err := unix.Fsopen("xfs", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return "", nil, err
	}
	defer func() { _ = unix.Close(config) }() // nothing was written
	err = errors.Join(unix.FsconfigSetString(config, "source", device), unix.FsconfigSetFlag(config, "ro"))
	if err == nil && !replay {
		err = unix.FsconfigSetFlag(config, "norecovery")
	}
	if err == nil {
		err = unix.FsconfigCreate(config)
	}
	if err != nil {
		return "", nil, err
	}
	root, err := unix.Fsmount(config, unix.FSMOUNT_CLOEXEC, unix.MOUNT_ATTR_RDONLY|unix.MOUNT_ATTR_NOSUID|unix.MOUNT_ATTR_NODEV|unix.MOUNT_ATTR_NOEXEC)
	if err != nil {
		return "", nil, err
	}
	return fmt.Sprintf("/proc/self/fd/%d", root), func() { _ = unix.Close(root) }, nil
}

// applyDevice formats and mounts the device of d. It probes the device again, because much time may have passed.
func (p *Plan) applyDevice(ctx context.Context, d *Planned) error {
	h := p.host
	now, err := h.sys.ByNumber(d.device.Number)
	before := d.location
	after := h.sys.Describe(now)
	if err != nil || now.Size != d.device.Size || now.Medium != d.device.Medium || !before.Equal(&after) {
		return fmt.Errorf("%s is no longer the device that was checked: see ashlar disk list, and run the command again", d.Path)
	}
	d.device = now
	mounts, err := h.sys.Mounts()
	if err != nil {
		return err
	}
	c, mounted, err := p.examine(ctx, mounts, d)
	switch {
	case err != nil:
		return err
	case c.uuid == "" && !d.Format, c.uuid != "" && c.encrypted != d.Encrypted, mounted != "" && mounted != d.Dir:
		return fmt.Errorf("%s has changed since it was checked: run the command again", d.Path)
	case c.uuid == "":
		if c.uuid, err = h.format(ctx, d, c); err != nil {
			return fmt.Errorf("cannot format %s: %w. Check the device, and run the command again", d.Path, err)
		}
	}
	if err := h.unmark(c.uuid); err != nil {
		return err
	}
	device := d.Device
	if d.Encrypted {
		if device, err = h.attach(ctx, d.device, c.uuid); err != nil {
			return err
		}
	}
	if mounted == "" {
		if err := p.mount(d, device); err != nil {
			return errors.Join(err, h.closeMapping(ctx, c.uuid))
		}
	}
	return h.Remember(Entry{UUID: c.uuid, Encrypted: d.Encrypted, Dir: d.Dir})
}

// format formats a device that is blank, or that has the content c of an interrupted attempt. It returns the UUID.
func (h Host) format(ctx context.Context, d *Planned, c deviceContent) (uuid string, err error) {
	if c.encrypted {
		if err := h.detach(ctx, c.unfinished); err != nil {
			return "", err
		}
		if err := wipe(d.device); err != nil {
			return "", err
		}
	}
	switch {
	case d.Encrypted:
		return h.formatEncrypted(ctx, d.device)
	case c.unfinished != "" && !c.encrypted:
		return c.unfinished, makeXFS(ctx, d.device, "-f", "-m", "uuid="+c.unfinished)
	}
	uuid = newUUID()
	if err := h.mark(uuid, d.device); err != nil {
		return "", err
	}
	return uuid, makeXFS(ctx, d.device, "-m", "uuid="+uuid) // without -f, mkfs.xfs looks for signatures too
}

// makeXFS durably makes a file system with the label diskLabel. It ends raidBytes before the device does, so that no host's
// data can be taken for the metadata of a RAID.
func makeXFS(ctx context.Context, d blockdev.Device, args ...string) error {
	size := (d.Size - raidBytes) &^ (1<<20 - 1)
	args = append(args, "-d", fmt.Sprint("size=", size), "-L", diskLabel, d.Path)
	defaults, _, err := runTool(ctx, "mkfs.xfs", "xfsprogs", append([]string{"-N"}, args...)...)
	if err != nil {
		return err
	}
	if _, _, err := runTool(ctx, "mkfs.xfs", "xfsprogs", slices.Concat([]string{"-q"}, withoutNewFeatures(defaults), args)...); err != nil {
		return err
	}
	return syncDevice(d)
}

// newFeatures are the features of XFS that Linux 5.10, or a later kernel of some distribution, does not mount, each with its
// option of mkfs.xfs. A drive has to work in any machine, whichever has formatted it.
var newFeatures = map[string]string{"rmapbt": "-m", "metadir": "-m", "nrext64": "-i", "exchange": "-i", "parent": "-n"}

// withoutNewFeatures returns the options that turn off the newFeatures in the output of "mkfs.xfs -N". It names no others, because
// mkfs.xfs refuses a feature that it does not know.
func withoutNewFeatures(defaults string) (options []string) {
	for word := range strings.FieldsSeq(strings.ReplaceAll(defaults, ",", " ")) {
		if feature, on := strings.CutSuffix(word, "=1"); on && newFeatures[feature] != "" {
			options = append(options, newFeatures[feature], feature+"=0")
		}
	}
	return options
}

func syncDevice(d blockdev.Device) error {
	f, err := openDevice(d, 0)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// mark durably creates the marker for a blank device. It removes those of earlier attempts on that device, which were
// interrupted before they wrote a superblock.
func (h Host) mark(uuid string, d blockdev.Device) error {
	if err := makeDiskDir(h.mounts); err != nil {
		return err
	}
	earlier, _ := filepath.Glob(h.marker("*")) // a marker that stays does no harm
	for _, file := range earlier {
		if number, err := os.ReadFile(file); err == nil && string(number) == d.Number {
			_ = os.Remove(file)
		}
	}
	return errors.Join(os.WriteFile(h.marker(uuid), []byte(d.Number), 0o600), vfs.SyncDir(vfs.OS(), h.mounts))
}

// unmark durably removes the marker of a file system, if there is one.
func (h Host) unmark(uuid string) error {
	if err := os.Remove(h.marker(uuid)); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return vfs.SyncDir(vfs.OS(), h.mounts)
}

// mount mounts the file system of d, which is on device, unless its content is refused.
func (p *Plan) mount(d *Planned, device string) error {
	if err := mountXFS(device, d.Dir); err != nil {
		_ = os.Remove(d.Dir) // only if it is empty
		return fmt.Errorf("cannot mount %s: %w. %s. If its data is no longer needed, %s", d.Path, err, mountAdvice(err), d.HowToErase())
	}
	if err := p.checkContent(d, d.Dir); err != nil {
		return errors.Join(err, unix.Unmount(d.Dir, 0), os.Remove(d.Dir))
	}
	return nil
}
