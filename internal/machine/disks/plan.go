package disks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/systemd"
)

// Host is the machine whose disks are prepared. Tests use their own paths.
type Host struct {
	sys blockdev.System
	// table is the file of the Table.
	table           string
	fstab, crypttab string
	// units holds the administrator's systemd units, which may mount file systems too.
	units string
	// mounts holds the mount points of formatted devices.
	mounts string
	// keys holds the passphrases of encrypted disks.
	keys string
	// Source, unless it is nil, replaces the files in keys for opening a disk.
	Source PassphraseSource
}

// ThisHost returns the machine that the process runs on.
func ThisHost() Host {
	return Host{
		table: "/etc/ashlar/disks.json", fstab: "/etc/fstab", crypttab: "/etc/crypttab", units: "/etc/systemd/system",
		mounts: "/srv/ashlar", keys: "/etc/ashlar/keys",
	}
}

// Request names the disks to add to a machine.
type Request struct {
	// Paths are directories and block devices.
	Paths []string
	// Format permits formatting devices without a signature.
	Format bool
	// Serial, unless it is empty, refuses everything but a drive with this serial number and without a signature.
	Serial string
	// Erase permits formatting a device with unknown data. Package setup also takes it for the data of removed chunkservers.
	Erase bool
	// UUID, unless it is empty, refuses any other device before it is mounted.
	UUID string
	// Chunkserver, unless it is 0, refuses everything but the data of that chunkserver.
	Chunkserver uint64
	// Encrypt says whether they are encrypted, and if true refuses disks that are not. If it is nil, ClusterEncrypts decides.
	Encrypt *bool
	// ClusterEncrypts means that the cluster has a disk key.
	ClusterEncrypts bool
	// Pool is the pool of the new chunkservers, or empty for the default.
	Pool string
	// Existing are the disks that the machine already has.
	Existing []machine.Disk
	// Cluster is the id of the machine's cluster, or nil for a new cluster. The data of other clusters is refused.
	Cluster []byte
	// Former has the numbers and pools that disks keep, by the id of their chunkserver. Pool takes precedence.
	Former map[uint64]machine.Disk
	// Systemd means that the service runs in the unit's sandbox, which hides some directories.
	Systemd bool
}

func (r Request) encrypts() bool {
	if r.Encrypt != nil {
		return *r.Encrypt
	}
	return r.ClusterEncrypts
}

// Planned is a disk that has passed the checks.
type Planned struct {
	machine.Disk
	// Path is the name in the request.
	Path string
	// Device is the block device to mount at Dir, or empty for a directory.
	Device string
	// Format means that the device will be formatted.
	Format bool
	// Encrypted means that the device has, or will get, the encryption of luks.go.
	Encrypted bool
	// Known means that the machine already has the disk.
	Known bool
	// Chunkserver is the id of the chunkserver whose data is on the disk, or 0.
	Chunkserver uint64

	device   blockdev.Device
	location blockdev.Location
}

// String says what Apply does with the disk.
func (d Planned) String() string {
	text := "use " + d.Dir
	switch {
	case d.Format && d.Encrypted:
		text = fmt.Sprintf("encrypt %s, format it with XFS and mount it at %s", d.Device, d.Dir)
	case d.Encrypted:
		text = fmt.Sprintf("open the encrypted %s and mount it at %s without formatting it", d.Device, d.Dir)
	case d.Format:
		text = fmt.Sprintf("format %s with XFS and mount it at %s", d.Device, d.Dir)
	case d.Device != "":
		text = fmt.Sprintf("mount %s at %s without formatting it", d.Device, d.Dir)
	}
	if d.Chunkserver != 0 {
		text += fmt.Sprintf(", keeping the data of chunkserver %d", d.Chunkserver)
	}
	return text
}

// Plan is the result of Check.
type Plan struct {
	// Disks has an entry for each distinct disk of the request.
	Disks []Planned
	// Warnings are sentences about disks that work, but probably not as the administrator intends.
	Warnings []string

	host     Host
	request  Request
	mounts   blockdev.Mounts
	expected expected
	// former is request.Former by path. No two of its disks, and none of the existing ones, share a number.
	former map[string]machine.Disk
}

// Check checks the disks of a request, and assigns their numbers and directories. It changes nothing.
func (h Host) Check(ctx context.Context, r Request) (_ *Plan, err error) {
	p := &Plan{host: h, request: r}
	if p.mounts, err = h.sys.Mounts(); err != nil {
		return nil, fmt.Errorf("cannot list the mounted file systems: %w", err)
	}
	if p.expected, err = h.readExpected(); err != nil {
		return nil, err
	}
	p.reserveFormer(ctx)
	for _, path := range r.Paths {
		if err := p.add(ctx, path); err != nil {
			return nil, err
		}
	}
	p.warnShared()
	return p, nil
}

// reserveFormer sets p.former. A chunkserver that keeps its number keeps its ports, and does not seem to replace another.
func (p *Plan) reserveFormer(ctx context.Context) {
	p.former = map[string]machine.Disk{}
	if len(p.request.Former) == 0 {
		return
	}
	for _, found := range p.host.Identify(ctx, p.request.Paths) {
		d := p.request.Former[uint64(found.ID)]
		if p.taken(d.Number) {
			d.Number = 0
		}
		if _, twice := p.former[found.Path]; !twice {
			p.former[found.Path] = d
		}
	}
}

// add plans one path, unless an earlier path names the same disk.
func (p *Plan) add(ctx context.Context, path string) error {
	if path == "" {
		return errors.New("the name of a disk is empty: specify a directory or a block device")
	}
	abs, err := filepath.Abs(path)
	if err != nil {
		return err
	}
	d := Planned{Path: path, Disk: p.former[path]}
	d.Pool = cmp.Or(p.request.Pool, d.Pool)
	info, err := os.Stat(abs)
	switch {
	case errors.Is(err, fs.ErrNotExist) && blockdev.Within(abs, "/dev"), p.request.Serial != "" && (err != nil || info.IsDir()):
		return fmt.Errorf("there is no device %s: see ashlar disk list", path)
	case errors.Is(err, fs.ErrNotExist), err == nil && info.IsDir():
		if d.Dir, err = systemd.ResolveSafely(abs); err == nil {
			err = p.checkDirectory(&d, info != nil)
		}
	case err != nil:
		return fmt.Errorf("cannot use %s: %w", path, err)
	case info.Mode().Type() == fs.ModeDevice:
		if d.device, err = p.host.device(info); err != nil {
			return fmt.Errorf("the kernel does not know the device %s: see ashlar disk list", path)
		}
		if slices.ContainsFunc(p.Disks, func(o Planned) bool { return o.device.Number == d.device.Number }) {
			return nil
		}
		d.Device, d.location = d.device.Path, p.host.sys.Describe(d.device)
		err = p.checkDevice(ctx, &d)
	default:
		return fmt.Errorf("%s is neither a directory nor a block device: specify a directory on a mounted disk, or a device such as /dev/sdb", path)
	}
	if err != nil || slices.ContainsFunc(p.Disks, func(o Planned) bool { return p.sameDir(o.Dir, d.Dir) }) {
		return err
	}
	if p.request.Chunkserver != 0 && d.Chunkserver != p.request.Chunkserver {
		return fmt.Errorf("%s no longer holds the data of disk %d: see ashlar disk list", path, p.request.Chunkserver)
	}
	if err := p.checkEncryption(ctx, &d); err != nil {
		return err
	}
	if d.Known && p.request.Pool != "" && p.request.Pool != cmp.Or(d.Pool, "default") {
		return fmt.Errorf("%s is already a disk of pool %s: to change that, remove the disk first (ashlar disk remove %s)",
			path, cmp.Or(d.Pool, "default"), d.Dir)
	}
	if d.Number == 0 {
		d.Number = p.freeNumber(func(int) bool { return true })
	}
	p.Disks = append(p.Disks, d)
	return nil
}

// device returns the device of a node. For the mapping of an encrypted disk, that is the disk.
func (h Host) device(node fs.FileInfo) (blockdev.Device, error) {
	d, err := h.sys.ByNumber(deviceNumber(node))
	return h.outer(d), err
}

// recognize fills in d if the machine already has a disk in its directory.
func (p *Plan) recognize(d *Planned) {
	for _, e := range p.request.Existing {
		if p.sameDir(e.Dir, d.Dir) {
			d.Disk = e
			d.Known = true
		}
	}
}

// place returns the file system of a directory and its path within it, which are the same through all links and mounts.
func (p *Plan) place(dir string) (fileSystem, path string) {
	dir = blockdev.Resolve(dir)
	m := p.mounts.Of(dir)
	return m.Number, filepath.Join("/", m.Root, strings.TrimPrefix(dir, m.Point))
}

func (p *Plan) sameDir(a, b string) bool {
	fsA, pathA := p.place(a)
	fsB, pathB := p.place(b)
	return fsA == fsB && pathA == pathB
}

// freeNumber returns the lowest number that no disk has and that ok accepts.
func (p *Plan) freeNumber(ok func(int) bool) int {
	for n := 1; ; n++ {
		if !p.taken(n) && ok(n) {
			return n
		}
	}
}

func (p *Plan) taken(number int) bool {
	all := slices.AppendSeq(p.Config(), maps.Values(p.former))
	return slices.ContainsFunc(all, func(d machine.Disk) bool { return d.Number == number })
}

func (h Host) mountPoint(number int) string {
	return filepath.Join(blockdev.Resolve(h.mounts), "disk-"+strconv.Itoa(number))
}

// mountNumber is the inverse of mountPoint. It returns 0 for any other directory.
func (h Host) mountNumber(dir string) int {
	n, _ := strconv.Atoi(strings.TrimPrefix(filepath.Base(dir), "disk-")) // 0 on error
	if n <= 0 || dir != h.mountPoint(n) {
		return 0
	}
	return n
}

// Config returns the machine's disks with the new ones.
func (p *Plan) Config() []machine.Disk {
	all := slices.Clone(p.request.Existing)
	for _, d := range p.Disks {
		if !d.Known {
			all = append(all, d.Disk)
		}
	}
	return all
}

func (p *Plan) warn(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(p.Warnings, text) {
		p.Warnings = append(p.Warnings, text)
	}
}

// Apply formats and mounts the devices, creates the directories, and gives them to a user. A uid of -1 keeps the owner.
// All changes are durable when it returns. It may be called again after an error.
func (p *Plan) Apply(ctx context.Context, uid, gid int) error {
	for i := range p.Disks {
		d := &p.Disks[i]
		if d.Device != "" {
			if err := p.applyDevice(ctx, d); err != nil {
				return err
			}
		}
		if err := makeDiskDir(d.Dir); err != nil {
			return err
		}
		if err := chownTree(d.Dir, uid, gid); err != nil {
			return fmt.Errorf("cannot give %s to the user of the service: %w", d.Dir, err)
		}
	}
	return nil
}
