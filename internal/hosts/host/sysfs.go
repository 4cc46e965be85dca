package host

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
)

// readText returns the trimmed content of a file, or "" if it cannot be read. Kernel objects can vanish at any time.
func readText(path ...string) string {
	b, _ := os.ReadFile(filepath.Join(path...))
	return strings.TrimSpace(string(b))
}

// listDir returns the sorted names in a directory, or nil.
func listDir(path ...string) (names []string) {
	entries, _ := os.ReadDir(filepath.Join(path...))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

func exists(path ...string) bool {
	_, err := os.Lstat(filepath.Join(path...))
	return err == nil
}

// session is an iSCSI session.
type session struct {
	id, iface, target string
	// The remaining fields are set by details.
	portal   string
	loggedIn bool
	// disk is the name of LUN 0, or "". running means that it accepts commands.
	disk    string
	running bool
	wwid    string
	size    uint64
}

// sessions returns all sessions of the host, without details.
func (m *Manager) sessions() (out []session) {
	dir := m.root + "/sys/class/iscsi_session"
	for _, name := range listDir(dir) {
		out = append(out, session{
			id: strings.TrimPrefix(name, "session"), iface: readText(dir, name, "ifacename"), target: readText(dir, name, "targetname"),
		})
	}
	return out
}

// owns reports whether a session is one of ours to a volume. The iface alone does not prove that; see transportKey.
func (m *Manager) owns(s session, naa string) bool {
	return s.iface == m.ifacePrefix+naa && isTargetOf(s.target, naa)
}

// details returns those of the sessions that belong to a volume, with all fields.
func (m *Manager) details(all []session, naa string) (out []session) {
	for _, s := range all {
		if !m.owns(s, naa) {
			continue
		}
		dir := m.root + "/sys/class/iscsi_session/session" + s.id
		conn := m.root + "/sys/class/iscsi_connection/connection" + s.id + ":0"
		s.portal = net.JoinHostPort(readText(conn, "persistent_address"), readText(conn, "persistent_port"))
		s.loggedIn = readText(dir, "state") == "LOGGED_IN"
		if disks, _ := filepath.Glob(dir + "/device/target*/*:0/block/*"); len(disks) > 0 {
			s.disk = filepath.Base(disks[0])
			s.running = readText(m.block(s.disk), "device/state") == "running"
			s.wwid, s.size = readText(m.block(s.disk), "device/wwid"), m.blockSize(s.disk)
		}
		out = append(out, s)
	}
	slices.SortFunc(out, func(a, b session) int { return cmp.Compare(a.portal, b.portal) })
	return out
}

// usable reports whether a session can carry I/O to a volume.
func (s session) usable(naa string) bool {
	return s.loggedIn && s.running && s.size > 0 && s.wwid == "naa."+naa
}

func (m *Manager) block(name string) string { return m.root + "/sys/block/" + name }

func (m *Manager) blockSize(name string) uint64 {
	sectors, _ := strconv.ParseUint(readText(m.block(name), "size"), 10, 64)
	return sectors * 512
}

// device is a device-mapper device.
type device struct {
	// kernel is its name in /sys/block, and name that in /dev/mapper.
	kernel, name, number string
	size                 uint64
	// disks are the devices below it.
	disks []string
}

// wwid returns the name by which multipath-tools knows a volume.
func wwid(naa string) string { return "3" + naa }

// deviceUUID returns the UUID of a volume's multipath device. Its name depends on the host's configuration.
func deviceUUID(naa string) string { return "mpath-" + wwid(naa) }

// devices returns the kernel's names of all device-mapper devices, by UUID.
func (m *Manager) devices() map[string]string {
	out := map[string]string{}
	for _, name := range listDir(m.root, "/sys/block") {
		if strings.HasPrefix(name, "dm-") {
			out[readText(m.block(name), "dm/uuid")] = name
		}
	}
	return out
}

// multipathDevice returns that of a volume, or nil.
func (m *Manager) multipathDevice(devices map[string]string, naa string) *device {
	if kernel := devices[deviceUUID(naa)]; kernel != "" {
		return m.device(kernel)
	}
	return nil
}

func (m *Manager) device(kernel string) *device {
	dir := m.block(kernel)
	return &device{kernel, readText(dir, "dm/name"), readText(dir, "dev"), m.blockSize(kernel), listDir(dir, "slaves")}
}

func (d *device) path() string { return "/dev/mapper/" + d.name }

// holders returns the devices above d: its partitions, and others such as LVM volumes.
func (m *Manager) holders(d *device) (partitions, others []*device) {
	for _, kernel := range listDir(m.block(d.kernel), "holders") {
		if strings.HasPrefix(readText(m.block(kernel), "dm/uuid"), "part") {
			partitions = append(partitions, m.device(kernel))
		} else {
			others = append(others, m.device(kernel))
		}
	}
	return partitions, others
}

// mounted is a line of mountinfo; see proc_pid_mountinfo(5).
type mounted struct {
	// root is the file or directory of the file system that is mounted at dir.
	number, root, dir, fsType, source string
	// options are those of the mount, and superOptions those of the file system.
	options, superOptions []string
}

// mounts returns the mounts of our namespace, the lowest first.
func (m *Manager) mounts() (out []mounted) {
	for _, i := range blockdev.ParseMountinfo(readText(m.root, "/proc/self/mountinfo")) {
		out = append(out, mounted{
			number: fmt.Sprintf("%d:%d", i.Major, i.Minor), root: i.Root, dir: i.Mountpoint, fsType: i.FSType, source: i.Source,
			options: strings.Split(i.Options, ","), superOptions: strings.Split(i.VFSOptions, ","),
		})
	}
	return out
}

// mountAt returns the topmost mount at a directory, or nil.
func mountAt(mounts []mounted, dir string) *mounted {
	for i := range slices.Backward(mounts) {
		if mounts[i].dir == dir {
			return &mounts[i]
		}
	}
	return nil
}
