package disks

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

const (
	// diskMin is the size of the smallest usable disk: the chunkserver's reserve, and as much for its log and data.
	diskMin = 2 * blockstore.DefaultReserve
	// syncSlow is the median sync latency above which a disk gets a warning, and syncProbes the number of samples.
	syncSlow   = 50 * time.Millisecond
	syncProbes = 5
)

// hiddenDirs are read-only or invisible in the sandbox of the systemd unit.
var hiddenDirs = []string{"/boot", "/efi", "/etc", "/home", "/root", "/run/user", "/tmp", "/usr", "/var/tmp"}

// checkDirectory checks the directory d.Dir. One that does not exist is accepted only on a disk of its own, so that a
// typing error does not fill the system disk.
func (p *Plan) checkDirectory(d *Planned, exists bool) error {
	m := p.mounts.Of(d.Dir)
	if point := p.expected.missing(d.Dir, m); point != "" {
		if e, own := p.expected.Holding(point); own {
			return fmt.Errorf("the disk of %s is not mounted: plug it in, and specify its device, /dev/disk/by-uuid/%s", point, e.UUID)
		}
		return fmt.Errorf("%s lists a file system at %s, but it is not mounted: mount it (mount %s), or remove its line", p.host.fstab, point, point)
	}
	p.recognize(d)
	if !d.Known {
		if err := p.checkPlace(d.Dir, m); err != nil {
			return err
		}
	}
	probed := d.Dir
	if !exists {
		probed = filepath.Dir(d.Dir)
		if _, err := os.Stat(probed); err != nil || p.onSystemDisk(m) {
			return fmt.Errorf("%s does not exist: mount the disk there, or create the directory to use the file system at %s", d.Path, m.Point)
		}
	} else if err := p.checkContent(d, d.Dir); err != nil {
		return err
	}
	if d.Known {
		return nil
	}
	p.warnPlace(d.Dir, m)
	return p.checkFileSystem(d, probed, m)
}

// checkPlace refuses a new directory because of where it is.
func (p *Plan) checkPlace(dir string, m blockdev.Mount) error {
	if i := slices.IndexFunc(hiddenDirs, func(h string) bool { return blockdev.Within(dir, h) }); i >= 0 && p.request.Systemd {
		return fmt.Errorf("the service cannot write below %s: mount the disk elsewhere, for example below /srv", hiddenDirs[i])
	}
	if blockdev.Within(blockdev.Resolve(machine.DefaultDir), dir) {
		return fmt.Errorf("%s would also hold the machine's keys and metadata (%s): use a directory of its own, such as %s", dir, machine.DefaultDir, filepath.Join(dir, "disk"))
	}
	if dir != format.Escape(dir) {
		return fmt.Errorf("%q contains unprintable characters: choose another name", dir)
	}
	if m.ReadOnly {
		return fmt.Errorf("%s is on a read-only file system: check the disk, and mount %s for writing", dir, m.Point)
	}
	device, onDevice := p.host.sys.DeviceOf(m)
	if volatile(m) || onDevice && p.host.inMemory(device) {
		return fmt.Errorf("%s is in memory, so a reboot would lose its data: use a disk", dir)
	}
	if onDevice && p.host.isVolume(device) {
		return fmt.Errorf("%s is on %s, which is an ashlar volume: use a local disk", dir, device.Path)
	}
	for _, o := range p.Config() {
		if other := blockdev.Resolve(o.Dir); dir != other && (blockdev.Within(dir, other) || blockdev.Within(other, dir)) {
			return fmt.Errorf("%s and the disk %s are inside one another: give each chunkserver a separate directory", dir, o.Dir)
		}
	}
	return nil
}

// checkContent accepts a directory that is empty, or that holds the data of a chunkserver of this cluster. dir is where
// the disk can be read now.
func (p *Plan) checkContent(d *Planned, dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("cannot read %s: %w. Check the disk, or use another one", d.Path, err)
	}
	owner, err := chunkserver.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("cannot tell whose data is on %s: %w. Check the disk, or use another one", d.Path, err)
	}
	d.Chunkserver = uint64(owner.ID)
	if d.Known && (owner.ID == 0 || p.request.Cluster == nil) {
		return nil
	}
	if owner.ID != 0 && !bytes.Equal(owner.Cluster[:], p.request.Cluster) {
		return fmt.Errorf("%s holds the data of chunkserver %d of another cluster (%x). To keep it, join that cluster with this disk "+
			"(ashlar machine token on one of its machines prints the command) or, if none of them is left, run ashlar recover --disk %s. "+
			"Otherwise use another disk or, if that data is no longer needed, %s", d.Path, owner.ID, owner.Cluster, action.QuoteUnless(d.Path, "/._-:,@=+"), d.HowToErase())
	}
	if !d.Known && inUse(dir) {
		return fmt.Errorf("a chunkserver is running in %s: stop it first", d.Path)
	}
	if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == "CHUNKSERVER" }) {
		return nil
	}
	for _, e := range entries {
		if holdsContent(e) {
			if d.Device == "" {
				return fmt.Errorf("%s holds other data, such as %q: name an empty directory", d.Path, e.Name())
			}
			return fmt.Errorf("%s holds other data, such as %q: use another disk or, if that data is no longer needed, %s",
				d.Path, e.Name(), d.HowToErase())
		}
	}
	return nil
}

// holdsContent reports whether an entry keeps a directory from counting as empty.
func holdsContent(e fs.DirEntry) bool {
	// A chunkserver creates the last three before its identity.
	return !slices.Contains([]string{"lost+found", "LOCK", "probe", "CHUNKSERVER.tmp"}, e.Name())
}

// HowToErase tells an administrator how to make the disk usable as a new one.
func (d Planned) HowToErase() string {
	if d.Device != "" {
		return fmt.Sprintf("erase it (wipefs --all %s) and add it with --format --erase", d.Device)
	}
	return "empty the directory"
}

// inUse reports whether a chunkserver holds the lock of a data directory.
func inUse(dir string) bool {
	f, err := os.OpenFile(filepath.Join(dir, "LOCK"), os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }() // only read
	return errors.Is(unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB), unix.EWOULDBLOCK)
}

// checkFileSystem tests what a chunkserver needs, with a file that has no name and so cannot be left behind.
func (p *Plan) checkFileSystem(d *Planned, dir string, m blockdev.Mount) error {
	space, err := vfs.OS().Space(dir)
	if err != nil {
		return fmt.Errorf("cannot use %s: %w", d.Path, err)
	}
	if d.Chunkserver != 0 {
		return nil // it has worked, and may be full
	}
	if space.Free < diskMin {
		return fmt.Errorf("%s has %s free, but a chunkserver needs at least %s: use a larger disk", d.Path, format.Size(uint64(space.Free)), format.Size(diskMin))
	}
	latency, err := measureSync(dir)
	switch {
	case errors.Is(err, errNoFallocate):
		return fmt.Errorf("%s is on a file system (%s) without fallocate: use XFS or ext4", d.Path, m.Type)
	case errors.Is(err, unix.EOPNOTSUPP):
		p.warn("%s is on %s, which is not tested with ashlar. Prefer a local disk with XFS or ext4.", d.Dir, m.Type)
	case err != nil:
		return fmt.Errorf("cannot write to %s: %w. Check the disk, or use another one", d.Path, err)
	case latency > syncSlow:
		p.warn("A synchronous write to %s takes %v, and hosts wait that long for each write. Check the disk, or use an SSD.", d.Dir, latency.Round(time.Millisecond))
	}
	return nil
}

var errNoFallocate = errors.New("fallocate is not supported")

// measureSync returns the median time of a synchronous write in dir.
func measureSync(dir string) (time.Duration, error) {
	f, err := os.OpenFile(dir, os.O_RDWR|unix.O_TMPFILE, 0o600)
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }() // the content does not matter
	block := make([]byte, 4096)
	if err := unix.Fallocate(int(f.Fd()), 0, 0, int64(len(block))); errors.Is(err, unix.EOPNOTSUPP) {
		return 0, errNoFallocate
	}
	var times []time.Duration
	for range syncProbes {
		began := time.Now()
		if _, err := f.WriteAt(block, 0); err != nil {
			return 0, err
		}
		if err := unix.Fdatasync(int(f.Fd())); err != nil {
			return 0, err
		}
		times = append(times, time.Since(began))
	}
	slices.Sort(times)
	return times[len(times)/2], nil
}

// warnPlace warns about a directory whose data will be missing after a reboot, or that competes with the system.
func (p *Plan) warnPlace(dir string, m blockdev.Mount) {
	line, listed := p.expected.fstab.at(m.Point)
	_, own := p.expected.Holding(m.Point)
	switch {
	case own || m.Point == "/" || m.Type == "zfs" || p.host.hasMountUnit(m.Point):
	case !listed || line.has("noauto") && !line.has("x-systemd.automount"):
		p.warn("%s does not mount %s at boot, so its chunkserver will not start after a reboot. Add a line with the option nofail.", p.host.fstab, m.Point)
	case !line.has("nofail") && !p.onSystemDisk(m):
		p.warn("The line for %s in %s lacks the option nofail, so the machine will not boot if this disk fails.", m.Point, p.host.fstab)
	}
	if p.onSystemDisk(m) {
		p.warn("%s is on the system disk. Volumes can fill it and slow the system down. Use a separate disk in production.", dir)
	}
}

func volatile(m blockdev.Mount) bool {
	return slices.Contains([]string{"tmpfs", "ramfs", "devtmpfs"}, m.Type)
}

// inMemory reports whether a device, or one below it, is a RAM disk.
func (h Host) inMemory(d blockdev.Device) bool {
	return slices.ContainsFunc(append(h.drives(d), d.Name), func(name string) bool { return strings.HasPrefix(strings.TrimPrefix(name, "z"), "ram") })
}

// storage returns the names of the physical disks of a mount, or its number if it has none.
func (p *Plan) storage(m blockdev.Mount) []string {
	if d, ok := p.host.sys.DeviceOf(m); ok {
		return p.host.drives(d)
	}
	return []string{m.Number}
}

func (h Host) drives(d blockdev.Device) (names []string) {
	for _, b := range h.sys.Below(d) {
		names = append(names, b.Name)
	}
	return names
}

func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(name string) bool { return slices.Contains(b, name) })
}

func (p *Plan) onSystemDisk(m blockdev.Mount) bool {
	return overlap(p.storage(m), p.storage(p.mounts.Of("/")))
}

// warnShared warns about each new disk that shares a physical disk with another chunkserver.
func (p *Plan) warnShared() {
	var dirs []string
	var storage [][]string
	for _, e := range p.request.Existing {
		dir := blockdev.Resolve(e.Dir)
		if m := p.mounts.Of(dir); p.expected.missing(dir, m) == "" {
			dirs, storage = append(dirs, e.Dir), append(storage, p.storage(m))
		}
	}
	for _, d := range p.Disks {
		if d.Known {
			continue
		}
		own := p.storage(p.mounts.Of(d.Dir))
		if d.Device != "" {
			own = p.host.drives(d.device)
		}
		if i := slices.IndexFunc(storage, func(s []string) bool { return overlap(s, own) }); i >= 0 {
			p.warn("%s is on the same disk as %s, so their chunkservers share its speed and fail together. Use one chunkserver per disk.", d.Path, dirs[i])
		}
		dirs, storage = append(dirs, d.Path), append(storage, own)
	}
}

// makeDiskDir durably creates a directory and its parents, readable by all whatever the umask.
func makeDiskDir(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := makeDiskDir(filepath.Dir(dir)); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	f, err := openDiskDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(f.Chmod(0o755), f.Sync(), f.Close(), vfs.SyncDir(vfs.OS(), filepath.Dir(dir)))
}

func fileStat(info fs.FileInfo) *syscall.Stat_t {
	st, _ := info.Sys().(*syscall.Stat_t) // always, on Linux
	return st
}
