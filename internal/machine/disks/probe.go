package disks

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

const (
	// volumeVendor is the SCSI vendor of the LUNs that gateways export.
	volumeVendor = "ASHLAR"
	// signatureBytes covers the areas at both ends of a device in which signatures are stored.
	signatureBytes = 8 << 20
	// A blank device also has no data in samples of sampleBytes between those areas.
	samples     = 32
	sampleBytes = 64 << 10
	// probeTimeout limits the search for signatures on one device.
	probeTimeout = 30 * time.Second
)

// unusableError is the reason why a device cannot become a disk.
type unusableError struct {
	// reason and remedy complete the sentence "DEVICE reason: remedy".
	reason, remedy string
	// busy means that the device is open elsewhere, which may pass.
	busy bool
}

func (e *unusableError) Error() string { return e.reason + ": " + e.remedy }

func unusable(remedy, reason string, args ...any) error {
	return &unusableError{reason: format.Escape(fmt.Sprintf(reason, args...)), remedy: remedy}
}

const useAnother = "use another device (ashlar disk list)"

// deviceContent is what an unused device holds. It is zero for a blank device.
type deviceContent struct {
	// uuid identifies a complete file system that ashlar has made, on this machine or another.
	uuid string
	// unfinished identifies a file system whose mkfs was interrupted on this machine.
	unfinished string
	// encrypted means that these identify a LUKS header instead.
	encrypted bool
	// unknownData means that the device has no signature, but is not blank.
	unknownData bool
}

// probe returns the content of a device, or an *unusableError unless the device is unused and either ours or without a signature.
func (h Host) probe(ctx context.Context, d blockdev.Device) (deviceContent, error) {
	if mapping := h.inner(d); mapping.Number != d.Number {
		return h.probeOpen(d, mapping)
	}
	for _, check := range []func(blockdev.Device) error{h.checkKind, h.checkUnclaimed, h.checkUnopened, checkExclusive} {
		if err := check(d); err != nil {
			return deviceContent{}, probeError(err)
		}
	}
	c, err := h.readContent(ctx, d)
	if err == nil && c.uuid == "" && d.Parent != "" {
		err = h.checkWhole(ctx, d)
	}
	return c, probeError(err)
}

// probeOpen is probe for an encrypted disk that is open.
func (h Host) probeOpen(d, mapping blockdev.Device) (deviceContent, error) {
	for _, check := range []func(blockdev.Device) error{h.checkUnclaimed, h.checkUnopened, checkExclusive} {
		if err := check(mapping); err != nil {
			return deviceContent{}, probeError(err)
		}
	}
	header, err := readLUKSHeader(d)
	if err == nil && header.uuid != mappingUUID(mapping.Path) {
		err = unusable(useAnother, "is part of %s", mapping.Path)
	}
	if err != nil {
		return deviceContent{}, probeError(err)
	}
	return header.content(), nil
}

// checkWhole refuses a blank partition if its disk is used as a whole. The kernel may still have a former partition table.
func (h Host) checkWhole(ctx context.Context, partition blockdev.Device) error {
	whole, err := h.sys.Device(partition.Parent)
	if err != nil {
		return err
	}
	if err := h.checkUnopened(whole); err != nil {
		return err
	}
	types, err := signatures(ctx, whole)
	if err != nil {
		return err
	}
	types = slices.DeleteFunc(types, func(t string) bool { return t == "dos" || t == "gpt" || t == "PMBR" })
	if len(types) > 0 {
		return unusable(useAnother, "is a partition of %s, which has a signature (%s)", whole.Path, types[0])
	}
	return nil
}

// signatures returns the types of the signatures on a device.
func signatures(ctx context.Context, d blockdev.Device) ([]string, error) {
	out, err := wipefs(ctx, d, "TYPE")
	return strings.Fields(out), err
}

// wipefs returns a line with the given columns for each signature on a device. It changes nothing.
func wipefs(ctx context.Context, d blockdev.Device, columns string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	out, complaints, err := runTool(ctx, "wipefs", "util-linux", "--no-act", "--noheadings", "--output", columns, d.Path)
	if err == nil && complaints != "" {
		err = errors.New(complaints)
	}
	return out, err
}

// probeError turns the failure of a probe into a refusal.
func probeError(err error) error {
	switch {
	case err == nil || errors.As(err, new(*unusableError)):
		return err
	case errors.Is(err, fs.ErrPermission) && os.Geteuid() != 0:
		return unusable("run the command as root", "can be examined only by root")
	}
	return unusable("correct that, or "+useAnother, "cannot be examined (%v)", err)
}

// isVolume reports whether a device is stored in an ashlar cluster. A chunkserver on it could end up waiting for itself.
func (h Host) isVolume(d blockdev.Device) bool {
	return slices.ContainsFunc(h.sys.Below(d), func(b blockdev.Device) bool { return b.Vendor == volumeVendor })
}

// VolumeBelow returns the path of the device that holds a directory, if that device is stored in an ashlar cluster, and
// otherwise "". The directory need not exist yet.
func (h Host) VolumeBelow(dir string) string {
	mounts, _ := h.sys.Mounts() // without procfs, no device is known
	if d, ok := h.sys.DeviceOf(mounts.Of(blockdev.Resolve(dir))); ok && h.isVolume(d) {
		return d.Path
	}
	return ""
}

// checkKind refuses devices that cannot be disks, whatever they hold.
func (h Host) checkKind(d blockdev.Device) error {
	switch {
	case h.isVolume(d):
		return unusable("use a local disk", "is an ashlar volume")
	case h.inMemory(d):
		return unusable(useAnother, "is in memory")
	case d.ReadOnly:
		return unusable(useAnother, "is read-only")
	case d.Size < diskMin:
		return unusable(useAnother, "is smaller than %s", format.Size(diskMin))
	}
	return nil
}

// checkUnclaimed refuses a device that the kernel uses, under this name or another.
func (h Host) checkUnclaimed(d blockdev.Device) error {
	mounts, err1 := h.sys.Mounts()
	all, err2 := h.sys.Devices()
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	if points := h.mountPoints(mounts, d); len(points) > 0 {
		return unusable("specify an empty directory on it instead, or "+useAnother, "is mounted at %s", points[0])
	}
	if len(d.Partitions) > 0 {
		return unusable("specify an unused partition, or "+useAnother, "has partitions (%s)", strings.Join(d.Partitions, ", "))
	}
	if len(d.Holders) > 0 {
		holder, _ := h.sys.Device(d.Holders[0]) // only for its path
		return unusable(useAnother, "is part of %s", holder.Path)
	}
	whole := d
	if i := slices.IndexFunc(all, func(o blockdev.Device) bool { return o.Name == d.Parent }); i >= 0 {
		whole = all[i]
	}
	for _, o := range all {
		switch {
		case o.BackingFile != "" && (isNode(o.BackingFile, d.Number) || isNode(o.BackingFile, whole.Number)):
			return unusable(useAnother, "is used by %s", o.Path)
		case whole.Medium != "" && o.Medium == whole.Medium && o.Name != whole.Name && !o.Hidden:
			return unusable("combine the paths with multipath and specify its device, or "+useAnother, "is the same disk as %s", o.Path)
		}
	}
	return nil
}

// mountPoints returns where a device is mounted.
func (h Host) mountPoints(mounts blockdev.Mounts, d blockdev.Device) (points []string) {
	for _, m := range mounts {
		if m.Number == d.Number || strings.HasPrefix(m.Number, "0:") && m.Source == d.Path {
			points = append(points, m.Point)
		}
	}
	return points
}

// checkUnopened refuses a device that a process has open. A virtual machine, for example, does not claim its disk.
func (Host) checkUnopened(d blockdev.Device) error {
	processes, err := os.ReadDir("/proc")
	if err != nil {
		return err
	}
	for _, p := range processes {
		if pid, err := strconv.Atoi(p.Name()); err != nil || pid == os.Getpid() {
			continue
		}
		dir := filepath.Join("/proc", p.Name())
		files, _ := os.ReadDir(dir + "/fd") // the process may have exited
		for _, f := range files {
			link := filepath.Join(dir, "fd", f.Name())
			// Other files are not examined, because their file system may hang.
			if target, _ := os.Readlink(link); !strings.HasPrefix(target, "/dev/") || !isNode(link, d.Number) {
				continue
			}
			comm, _ := os.ReadFile(dir + "/comm") // only for the message
			reason := fmt.Sprintf("is open in process %s (%s)", p.Name(), format.Escape(strings.TrimSpace(string(comm))))
			return &unusableError{reason: reason, remedy: "stop that process, or " + useAnother, busy: true}
		}
	}
	return nil
}

// OpenElsewhere returns "is open in process PID (NAME)" if another process keeps a block device open, and otherwise "".
func OpenElsewhere(node fs.FileInfo) string {
	_, err := retryWhileBusy(func() (deviceContent, error) {
		return deviceContent{}, Host{}.checkUnopened(blockdev.Device{Number: deviceNumber(node)})
	})
	if refusal, ok := errors.AsType[*unusableError](err); ok {
		return refusal.reason
	}
	return ""
}

func deviceNumber(info fs.FileInfo) string {
	n := fileStat(info).Rdev
	return fmt.Sprintf("%d:%d", unix.Major(n), unix.Minor(n))
}

// isNode reports whether path is the block device with a number.
func isNode(path, number string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().Type() == fs.ModeDevice && deviceNumber(info) == number
}

// checkExclusive refuses a device that is used as swap, or that is mounted in any namespace.
func checkExclusive(d blockdev.Device) error {
	f, err := openDevice(d, unix.O_EXCL)
	if errors.Is(err, unix.EBUSY) {
		return &unusableError{reason: "is in use, for example as swap or by a mount in a container", remedy: useAnother, busy: true}
	}
	if err != nil {
		return err
	}
	return f.Close() // holding it would make a mount or mkfs fail while the devices are listed
}

// readContent identifies a disk that ashlar has formatted, and searches any other device for signatures.
func (h Host) readContent(ctx context.Context, d blockdev.Device) (deviceContent, error) {
	c, err := identify(ctx, d)
	if err != nil || c.uuid != "" {
		return c, err
	}
	f, err := openDevice(d, 0)
	if err != nil {
		return deviceContent{}, err
	}
	defer func() { _ = f.Close() }() // only read
	// wipefs takes an unreadable device for a blank one.
	buffer := vfs.Aligned(signatureBytes)
	blank := true
	for _, offset := range []int64{(d.Size - signatureBytes) &^ (vfs.DirectAlign - 1), 0} {
		if _, err := f.ReadAt(buffer, offset); err != nil {
			return deviceContent{}, err
		}
		blank = blank && isUniform(buffer)
	}
	types, err := signatures(ctx, d)
	if err != nil {
		return deviceContent{}, err
	}
	sb, isXFS := parseSuperblock(buffer)
	if isXFS {
		types = append(types, "xfs")
	}
	header := parseLUKSHeader(buffer)
	if header.uuid != "" {
		types = append(types, "crypto_LUKS")
	}
	slices.Sort(types)
	types = slices.Compact(types)
	switch {
	case len(types) == 0:
		return deviceContent{unknownData: !blank || !samplesAreUniform(f, d.Size)}, nil
	case len(types) == 1 && header.uuid != "":
		return header.content(), nil
	case len(types) == 1 && sb.label == diskLabel && h.isFormatting(sb.uuid):
		return deviceContent{unfinished: sb.uuid}, nil
	}
	remedy := fmt.Sprintf("if its data is no longer needed, erase it first (wipefs --all %s) and add --erase", d.Path)
	return deviceContent{}, unusable("if it may hold the data of a chunkserver, mount it and specify the directory; "+remedy,
		"has a signature (%s)", strings.Join(types, ", "))
}

// isUniform reports whether all bytes are equal. An erased drive returns zeros or ones.
func isUniform(b []byte) bool { return bytes.Equal(b[1:], b[:len(b)-1]) }

// samplesAreUniform reports whether samples from all over a device can be read, and have no data.
func samplesAreUniform(f *os.File, size int64) bool {
	sample := vfs.Aligned(sampleBytes)
	for i := range int64(samples) {
		_, err := f.ReadAt(sample, (size/samples*i)&^(vfs.DirectAlign-1))
		if err != nil || !isUniform(sample) {
			return false
		}
	}
	return true
}

// openDevice opens a device, bypassing the page cache. It is read-only unless flags has O_RDWR.
func openDevice(d blockdev.Device, flags int) (*os.File, error) {
	if !isNode(d.Path, d.Number) {
		return nil, fmt.Errorf("%s is not the node of device %s", d.Path, d.Number)
	}
	return os.OpenFile(d.Path, os.O_RDONLY|unix.O_DIRECT|flags, 0)
}

// findTool returns the path of a program from a system package. The PATH of a user often lacks the sbin directories.
func findTool(name, systemPackage string) (string, error) {
	for _, candidate := range []string{name, "/usr/sbin/" + name, "/sbin/" + name} {
		if path, err := exec.LookPath(candidate); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("%s is missing: install the package %s", name, systemPackage)
}

// runTool runs a program, which does not outlive this process, and returns its output.
func runTool(ctx context.Context, name, systemPackage string, args ...string) (stdout, stderr string, err error) {
	return runToolWith(ctx, "", name, systemPackage, args...)
}

// runToolWith is runTool with a standard input.
func runToolWith(ctx context.Context, stdin, name, systemPackage string, args ...string) (stdout, stderr string, err error) {
	path, err := findTool(name, systemPackage)
	if err != nil {
		return "", "", err
	}
	var out, complaints bytes.Buffer
	c := exec.CommandContext(ctx, path, args...)
	c.Stdin = strings.NewReader(stdin)
	c.Stdout = &out
	c.Stderr = &complaints
	c.WaitDelay = time.Second
	c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	err = c.Run()
	stderr, _, _ = strings.Cut(strings.TrimSpace(complaints.String()), "\n")
	if err != nil {
		return "", "", fmt.Errorf("%s: %w", strings.TrimSuffix(name+": "+stderr, ": "), err)
	}
	return out.String(), stderr, nil
}
