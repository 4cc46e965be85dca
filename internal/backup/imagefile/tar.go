package imagefile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	// membersMax bounds the members of an archive. One with more is a file tree, such as the root file system of a container.
	membersMax = 64
	// diskMin is the minimum size of a member that is treated as a raw disk although its name does not indicate one.
	diskMin = 1 << 20
)

var (
	tarNames = map[string]bool{".tar": true, ".ova": true, ".box": true, ".xva": true}
	// diskNames are the extensions of members that are or contain a disk. companionNames are those of large members
	// that are not disks.
	diskNames      = []string{".raw", ".img", ".qcow2", ".vmdk", ".vhd", ".vhdx", ".vdi", ".ova", ".tar"}
	companionNames = []string{".iso", ".nvram", ".fd", ".rom"}
)

// isTar checks the checksum of the first header, because old archives have no magic.
func isTar(head []byte) bool {
	const sumAt, sumEnd = 148, 156
	if len(head) < sector {
		return has(head, 257, "ustar")
	}
	want, err := strconv.ParseUint(strings.Trim(string(head[sumAt:sumEnd]), " \x00"), 8, 32)
	var sum uint64
	for i, b := range head[:sector] {
		if i >= sumAt && i < sumEnd {
			b = ' '
		}
		sum += uint64(b)
	}
	return err == nil && sum == want || has(head, 257, "ustar\x0000") || has(head, 257, "ustar  \x00")
}

// archive finds the disks in a tar file.
type archive struct {
	r       *tarReader
	source  *source
	members int
	// skipped is the name of the last file in pieces that is not a disk.
	skipped string
	ova     *ova
}

// member is a disk in an archive, or one of its pieces.
type member struct {
	// name does not include the number of the piece, which is notSplit for a whole disk.
	name    string
	piece   int
	size    int64
	content io.Reader
	// sparse is nil unless the member is a sparse file. content reads from it, after the first sector.
	sparse *sparseFile
}

const untarAdvice = "unpack it (tar -xf FILE), and import each disk as a separate volume"

// xvaBlock matches the files in which an XVA stores each MiB of a disk. Blocks of zeroes are left out, so joining the
// files would not give the disk.
var xvaBlock = regexp.MustCompile(`(^|/)Ref:\d+/\d{8}$`)

var errXVA = errors.New("it is an XVA export of XCP-ng or XenServer, which cannot be imported. On a host that has the virtual machine " +
	"(xe vm-import filename=FILE), list its disks (xe vm-disk-list vm=NAME), export each (xe vdi-export uuid=VDI-UUID format=raw filename=disk.raw), " +
	"and import that file")

// untar adds a layer that reads the disk in an archive. A second disk, or a mismatch with the manifest, is found when the
// image is verified.
func (im *Image) untar() error {
	if err := im.countLayer(); err != nil {
		return err
	}
	a := &archive{r: &tarReader{in: im.stream}, source: im.source, ova: newOVA(cmp.Or(im.told, im.inner))}
	im.told = strings.TrimSuffix(im.told, path.Ext(im.told))
	disk, err := a.nextDisk()
	switch {
	case errors.Is(err, io.EOF):
		return errors.New("the tar archive has no disk image. If the download is complete, list its files with tar -tf FILE")
	case err != nil:
		return err
	case disk.piece > 0:
		return missingPiece(disk, 0)
	}
	im.verifiers = append(im.verifiers, func() error {
		second, err := a.nextDisk()
		if err == nil {
			return secondDisk(disk, second)
		} else if errors.Is(err, io.EOF) {
			return im.verifyOVA(a.ova, disk.name)
		}
		return err
	})
	im.inner = strings.ToLower(path.Base(disk.name))
	if disk.piece == notSplit {
		im.o.Note("%s is a tar archive: reading %q", im.Name, disk.name)
		im.push(a.ova.watch(disk), disk.size)
		if len(a.ova.hashed[fileKey(disk.name)]) == 0 { // a checksum needs the holes too
			im.sparse = disk.sparse
		}
	} else {
		im.o.Note("%s is a tar archive: joining the pieces of %q", im.Name, disk.name)
		disk.content = a.ova.watch(disk)
		im.push(&joinedPieces{archive: a, current: disk}, -1)
	}
	return nil
}

func secondDisk(first, second member) error {
	advice := untarAdvice
	if first.piece != notSplit || second.piece != notSplit {
		advice = "unpack it (tar -xf FILE), " + joinAdvice + ", and import each disk as a separate volume"
	}
	return fmt.Errorf("the tar archive has more than one disk (%q and %q): %s", first.name, second.name, advice)
}

// nextDisk skips to the next member that is a disk or a piece of one. It returns io.EOF at the end of the archive.
func (a *archive) nextDisk() (member, error) {
	for a.members < membersMax {
		h, stored, fragments, err := a.r.next()
		if errors.Is(err, io.EOF) {
			return member{}, err
		} else if err != nil {
			return member{}, explain("tar", err)
		}
		if xvaBlock.MatchString(h.Name) {
			return member{}, errXVA
		}
		m := member{size: h.Size}
		content := &layer{kind: "tar", r: stored}
		if fragments != nil {
			m.sparse = &sparseFile{stored: stored, fragments: fragments, size: h.Size, source: a.source}
			content.r = m.sparse
		}
		head, err := io.ReadAll(io.LimitReader(content, sector))
		if err != nil {
			return member{}, err
		}
		m.content = io.MultiReader(bytes.NewReader(head), content)
		m.name, m.piece = splitName(h.Name)
		switch {
		case m.piece > 0: // its content says nothing about the file
			if m.name != a.skipped && !isCompanion(m.name) {
				return m, nil
			}
		case isDisk(m, head):
			return m, nil
		default:
			a.members++
			if m.piece == 0 && !isCompanion(m.name) {
				a.skipped = m.name
			}
			if err := a.ova.read(m); err != nil {
				return member{}, err
			}
		}
	}
	return member{}, fmt.Errorf("the tar archive has %d or more files, so it is a file tree: specify a disk image. If it contains one, %s", membersMax, untarAdvice)
}

// isCompanion reports whether the name alone shows that a file is not a disk. ._NAME has the attributes of NAME on macOS.
func isCompanion(name string) bool {
	name = strings.ToLower(path.Base(name))
	return strings.HasPrefix(name, "._") || strings.HasPrefix(name, "initr")
}

// isDisk reports whether a member is a disk, and not a description, a manifest, a kernel or firmware.
func isDisk(m member, head []byte) bool {
	name := strings.ToLower(path.Base(m.name))
	if len(head) == 0 || isCompanion(name) {
		return false
	}
	if c := compressionOf(head); c != nil {
		name, _ = c.strip(name)
	}
	ext := path.Ext(name)
	if slices.Contains(diskNames, ext) || formatOf(head) != nil {
		return true
	}
	return m.size >= diskMin && m.size%sector == 0 && !slices.Contains(companionNames, ext) && !has(head, 0, "MZ") && !has(head, 0, "\x7fELF")
}
