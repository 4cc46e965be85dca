package disks

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
)

// An encrypted disk has LUKS2 below XFS. It is made in these steps, in place of steps 1 to 3 of format.go:
//
//  1. The passphrase is stored in a key file, named after a random UUID.
//  2. cryptsetup writes a header with that UUID and the label unfinishedLabel, and opens the device as ashlar-UUID.
//  3. mkfs.xfs makes a file system on that mapping.
//  4. The label becomes diskLabel.
//
// The disk agent opens the disk at boot with the key file, so the service needs no key.
//
// Invariants:
//
//  1. A file system is mounted for writing only while both copies of its header have diskLabel. A device on which neither
//     has it has therefore never held data, and is the only one that is formatted again.
//  2. A disk is added only if one of the cluster's passphrases opens it, so the recovery key file opens every disk.
//  3. A missing or wrong key changes nothing, and its error does not suggest erasing the disk.

const (
	unfinishedLabel = "ashlar-unfinished"
	// mappingPrefix and the UUID of a header make the path of the opened device.
	mappingPrefix = "/dev/mapper/ashlar-"
	// secondHeader is the offset of the second copy of a header, and headerBytes covers the fixed parts of both.
	secondHeader = 16 << 10
	headerBytes  = secondHeader + 4096
	// wrongPassphrase is an exit status of cryptsetup.
	wrongPassphrase = 2
)

// luksHeader describes a LUKS2 header that ashlar has written. It is zero for other content.
type luksHeader struct {
	uuid string
	// finished is the number of copies, of two, that have diskLabel.
	finished int
}

// parseLUKSHeader decodes the first headerBytes of a device (LUKS2 On-Disk Format Specification, section 2.1).
func parseLUKSHeader(b []byte) (h luksHeader) {
	text := func(field []byte) string { return string(bytes.TrimRight(field, "\x00")) }
	for offset, magic := range map[int]string{0: "LUKS\xba\xbe\x00\x02", secondHeader: "SKUL\xba\xbe\x00\x02"} {
		header := b[offset:]
		if !bytes.HasPrefix(header, []byte(magic)) {
			continue
		}
		label := text(header[24:72])
		uuid := text(header[168:208])
		ours := (label == diskLabel || label == unfinishedLabel) && recoverykey.ValidDiskUUID(uuid)
		copiesDiffer := h.uuid != "" && h.uuid != uuid
		if !ours || copiesDiffer {
			return luksHeader{}
		}
		h.uuid = uuid
		if label == diskLabel {
			h.finished++
		}
	}
	return h
}

func readLUKSHeader(d blockdev.Device) (luksHeader, error) {
	b, err := readStart(d, headerBytes)
	if err != nil {
		return luksHeader{}, err
	}
	return parseLUKSHeader(b), nil
}

// content returns what a device with the header holds.
func (h luksHeader) content() deviceContent {
	if h.finished == 0 {
		return deviceContent{unfinished: h.uuid, encrypted: true}
	}
	return deviceContent{uuid: h.uuid, encrypted: true}
}

// mappingUUID returns the UUID in the path of a mapping that ashlar has opened, or "".
func mappingUUID(path string) string {
	uuid, ok := strings.CutPrefix(path, mappingPrefix)
	if !ok || !recoverykey.ValidDiskUUID(uuid) {
		return ""
	}
	return uuid
}

func mappingName(uuid string) string { return filepath.Base(mappingPrefix + uuid) }

// inner returns the mapping of an encrypted device that is open, and otherwise the device itself.
func (h Host) inner(d blockdev.Device) blockdev.Device {
	now, _ := h.sys.Device(d.Name) // a device that is gone has no holders
	for _, name := range now.Holders {
		if holder, err := h.sys.Device(name); err == nil && mappingUUID(holder.Path) != "" {
			return holder
		}
	}
	return d
}

// outer is the inverse of inner.
func (h Host) outer(d blockdev.Device) blockdev.Device {
	if mappingUUID(d.Path) == "" || len(d.Members) != 1 {
		return d
	}
	member, err := h.sys.Device(d.Members[0])
	if err != nil {
		return d
	}
	return member
}

// cryptsetup runs that program with a passphrase, which may be empty, on its standard input.
func cryptsetup(ctx context.Context, passphrase string, args ...string) error {
	_, _, err := runToolWith(ctx, passphrase, "cryptsetup", "cryptsetup", args...)
	return err
}

// checkCryptsetup returns an error unless this machine can open encrypted disks.
func checkCryptsetup() error {
	if _, err := findTool("cryptsetup", "cryptsetup"); err != nil {
		return err
	}
	_, noNode := os.Stat("/dev/mapper/control")
	_, noDriver := os.Stat("/sys/class/misc/device-mapper")
	if noNode != nil && noDriver != nil {
		return errors.New("the kernel has no device mapper, which encrypted disks need: run modprobe dm-crypt, or use another kernel")
	}
	return nil
}

// checkEncryption checks that a disk is encrypted if the request demands it, and that the encryption protects it.
func (p *Plan) checkEncryption(ctx context.Context, d *Planned) error {
	h := p.host
	device := d.device
	if d.Device == "" {
		device, _ = h.sys.DeviceOf(p.mounts.Of(d.Dir)) // without a device, it is not encrypted
	}
	if uuid := mappingUUID(h.inner(device).Path); uuid != "" && !d.Known && !d.Format { // it was checked without its key
		if _, err := h.testedPassphrase(ctx, h.outer(device), uuid); err != nil {
			return err
		}
	}
	switch {
	case d.Encrypted && d.Format:
		keys, _ := h.sys.DeviceOf(p.mounts.Of(blockdev.Resolve(h.keys)))
		if keys.Name != "" && !h.sys.Describe(keys).Encrypted && overlap(h.drives(device), h.drives(keys)) {
			return fmt.Errorf("%s is on the same drive as its key would be (%s), so encrypting it protects nothing: "+
				"use another device, or specify --encrypt=false", d.Path, h.keys)
		}
		return checkCryptsetup()
	case d.Encrypted:
		return checkCryptsetup()
	case !p.request.encrypts() || device.Name != "" && h.sys.Describe(device).Encrypted:
	case p.request.Encrypt == nil && (d.Known || d.Chunkserver != 0 || d.Device != ""): // it has the data of a chunkserver already
		p.warn("%s is not encrypted, although the cluster encrypts its disks. Only a blank device is encrypted, with --format.", d.Path)
	case p.request.Encrypt == nil:
		return fmt.Errorf("%s is not encrypted, although the cluster encrypts its disks: specify a blank device with --format, "+
			"or add --encrypt=false to store volumes there in the clear", d.Path)
	case d.Device == "":
		return fmt.Errorf("%s is a directory on a disk that is not encrypted: specify a blank device with --format, or leave out --encrypt", d.Path)
	default:
		return fmt.Errorf("%s already has a file system, which cannot be encrypted in place: leave out --encrypt to keep its data. "+
			"If that is no longer needed, remove the disk from its machine, %s --encrypt", d.Path, d.HowToErase())
	}
	return nil
}

// keyFile returns the file with the passphrase of a disk.
func (h Host) keyFile(uuid string) string { return filepath.Join(h.keys, uuid) }

// storeKey durably writes a file in the directory of the keys, which only root can read.
func (h Host) storeKey(file string, key []byte) error {
	if stored, err := os.ReadFile(file); err == nil && bytes.Equal(stored, key) { // the system disk may be full
		return errors.Join(atomicfile.SyncDir(h.keys), atomicfile.SyncDir(filepath.Dir(h.keys)))
	}
	if err := atomicfile.MakeDir(filepath.Dir(h.keys)); err != nil {
		return err
	}
	if err := os.MkdirAll(h.keys, 0o700); err != nil {
		return err
	}
	if err := atomicfile.Write(file, key, 0o400); err != nil {
		return fmt.Errorf("cannot write a key file: %w. Correct that, and run the command again", err)
	}
	return atomicfile.SyncDir(filepath.Dir(h.keys))
}

// ErrWrongKey means that a passphrase does not open an encrypted disk.
var ErrWrongKey = errors.New("the key does not open it, so it has a newer key, belongs to another cluster or has a damaged header")

// testedPassphrase returns the newest passphrase that opens an encrypted device.
func (h Host) testedPassphrase(ctx context.Context, d blockdev.Device, uuid string) (string, error) {
	all, err := h.passphrases(ctx, uuid)
	if err != nil {
		return "", fmt.Errorf("%s is an encrypted disk, and its key is missing: %w", d.Path, err)
	}
	return all.opening(ctx, d.Path)
}

// opening returns the newest of the passphrases that opens a device.
func (p Passphrases) opening(ctx context.Context, device string) (string, error) {
	for _, passphrase := range append([]string{p.Current}, p.Earlier...) {
		if ok, err := opens(ctx, device, passphrase); ok || err != nil {
			return passphrase, err
		}
	}
	return "", fmt.Errorf("%s is an encrypted disk, and %w: "+
		"use the join command or the newest recovery key file of the disk's own cluster, or leave the disk out", device, ErrWrongKey)
}

// opens reports whether a device has a key slot for a passphrase.
func opens(ctx context.Context, device, passphrase string) (bool, error) {
	err := cryptsetup(ctx, passphrase, "open", "--test-passphrase", "--key-file=-", device)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == wrongPassphrase {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("cannot open the encrypted disk %s: %w", device, err)
	}
	return true, nil
}

// openMapping opens an encrypted device unless it is open, and returns its mapping.
func (h Host) openMapping(ctx context.Context, d blockdev.Device, uuid, passphrase string) (blockdev.Device, error) {
	if mapping := h.inner(d); mappingUUID(mapping.Path) == uuid {
		return mapping, nil
	}
	if err := h.closeMapping(ctx, uuid); err != nil { // it outlives a disk that is pulled
		return blockdev.Device{}, fmt.Errorf("%s, or a copy of it, is still open under another name: %w", d.Path, err)
	}
	if err := cryptsetup(ctx, passphrase, "open", "--allow-discards", "--key-file=-", d.Path, mappingName(uuid)); err != nil {
		return blockdev.Device{}, fmt.Errorf("cannot open the encrypted disk %s: %w", d.Path, err)
	}
	mapping := h.inner(d)
	if mappingUUID(mapping.Path) != uuid {
		return blockdev.Device{}, fmt.Errorf("%s was closed while it was opened: run the command again", d.Path)
	}
	return mapping, nil
}

// closeMapping closes an encrypted device, if it is open.
func (h Host) closeMapping(ctx context.Context, uuid string) error {
	if !h.isOpen(uuid) {
		return nil
	}
	err := cryptsetup(ctx, "", "close", mappingName(uuid))
	if err != nil && h.isOpen(uuid) { // systemd may have been faster
		return fmt.Errorf("%w. Unmount %s, and run the command again", err, mappingPrefix+uuid)
	}
	return nil
}

func (h Host) isOpen(uuid string) bool {
	all, err := h.sys.Devices()
	return err != nil || slices.ContainsFunc(all, func(d blockdev.Device) bool { return d.Path == mappingPrefix+uuid })
}

// withFileSystem calls f with the path of the device that has the file system of d. It leaves an encrypted device closed
// if it was.
func (h Host) withFileSystem(ctx context.Context, d blockdev.Device, c deviceContent, f func(device string) error) error {
	if !c.encrypted || h.inner(d).Number != d.Number {
		return f(h.inner(d).Path)
	}
	passphrase, err := h.testedPassphrase(ctx, d, c.uuid)
	if err != nil {
		return err
	}
	mapping, err := h.openMapping(ctx, d, c.uuid, passphrase)
	if err != nil {
		return err
	}
	err = f(mapping.Path)
	return errors.Join(err, h.closeMapping(context.WithoutCancel(ctx), c.uuid))
}

// formatEncrypted takes steps 1 to 3 on a blank device.
func (h Host) formatEncrypted(ctx context.Context, d blockdev.Device) (uuid string, err error) {
	uuid = newUUID()
	all, err := h.passphrases(ctx, uuid)
	if err != nil {
		return "", err
	}
	if all.Unsaved { // an earlier key may be stolen
		return "", fmt.Errorf("%s was not formatted, because %w", d.Path, errUnsaved)
	}
	passphrase := all.Current
	sector, err := logicalSector(d)
	if err != nil {
		return "", err
	}
	if err := h.storeKey(h.keyFile(uuid), []byte(passphrase)); err != nil {
		return "", err
	}
	// The passphrase is random, so it needs no stretching. A power cut leaves each sector of the device old or new, and a
	// larger unit of encryption could be torn.
	err = cryptsetup(ctx, passphrase, "luksFormat", "--batch-mode", "--type=luks2", "--cipher=aes-xts-plain64", "--key-size=512",
		"--pbkdf=pbkdf2", "--pbkdf-force-iterations=1000", "--sector-size="+strconv.Itoa(sector),
		"--luks2-metadata-size="+strconv.Itoa(secondHeader), "--label="+unfinishedLabel, "--uuid="+uuid, "--key-file=-", d.Path)
	if err != nil {
		return "", err
	}
	mapping, err := h.openMapping(ctx, d, uuid, passphrase)
	if err != nil {
		return "", err
	}
	return uuid, makeXFS(ctx, mapping, "-f") // a new mapping shows random bytes, which can look like a signature
}

func logicalSector(d blockdev.Device) (int, error) {
	f, err := openDevice(d, 0)
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }() // only read
	return unix.IoctlGetInt(int(f.Fd()), unix.BLKSSZGET)
}

// attach opens an encrypted device for good, takes step 4, and returns the path to mount.
func (h Host) attach(ctx context.Context, d blockdev.Device, uuid string) (string, error) {
	passphrase, err := h.testedPassphrase(ctx, d, uuid)
	if err != nil {
		return "", err
	}
	if err := h.storeKey(h.keyFile(uuid), []byte(passphrase)); err != nil {
		return "", err
	}
	mapping, err := h.openMapping(ctx, d, uuid, passphrase)
	if err != nil {
		return "", err
	}
	// cryptsetup repairs a torn copy of the header from the other one, which can bring back unfinishedLabel.
	header, err := readLUKSHeader(d)
	if err == nil && header.finished < 2 {
		err = cryptsetup(ctx, "", "config", "--label="+diskLabel, d.Path)
	}
	if err == nil {
		err = syncDevice(d)
	}
	if err != nil {
		return "", fmt.Errorf("cannot label %s: %w. Check the device, and run the command again", d.Path, err)
	}
	return mapping.Path, nil
}

// detach closes an encrypted disk that is not mounted, and removes its key file.
func (h Host) detach(ctx context.Context, uuid string) error {
	if err := h.closeMapping(ctx, uuid); err != nil {
		return err
	}
	if err := h.dropFromCrypttab(uuid); err != nil {
		return err
	}
	return atomicfile.Remove(h.keyFile(uuid))
}

// wipeBytes covers the key slots of LUKS2, and what mkfs.xfs writes at each end.
const wipeBytes = 32 << 20

// wipe durably makes an encrypted device without data blank, even if it is open. The header goes last.
func wipe(d blockdev.Device) error {
	f, err := openDevice(d, os.O_RDWR)
	if err != nil {
		return err
	}
	for _, span := range [][2]int64{{d.Size - wipeBytes, wipeBytes}, {eraseLast, wipeBytes}, {0, eraseLast}} {
		if err == nil {
			err = zeroRange(f, span[0], span[1])
		}
	}
	return errors.Join(err, f.Close())
}
