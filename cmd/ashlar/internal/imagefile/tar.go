package imagefile

import (
	"archive/tar"
	"bufio"
	"errors"
	"fmt"
	"io"
	"path"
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
	tarNames = map[string]bool{".tar": true, ".ova": true, ".box": true}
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
	r       *tar.Reader
	members int
}

const untarAdvice = "unpack it (tar -xf FILE), and import each disk as a separate volume"

// untar adds a layer that reads the disk in an archive. A second disk is found when the image is verified.
func (im *Image) untar() error {
	a := &archive{r: tar.NewReader(im.stream)}
	h, content, err := a.nextDisk()
	if errors.Is(err, io.EOF) {
		return errors.New("the tar archive has no disk image. If the download is complete, list its files with tar -tf FILE")
	} else if err != nil {
		return err
	}
	im.verifiers = append(im.verifiers, func() error {
		second, _, err := a.nextDisk()
		if err == nil {
			return fmt.Errorf("the tar archive has more than one disk (%q and %q): %s", h.Name, second.Name, untarAdvice)
		} else if errors.Is(err, io.EOF) {
			return nil
		}
		return err
	})
	im.o.Note("%s is a tar archive: reading %q", im.Name, h.Name)
	im.inner = strings.ToLower(path.Base(h.Name))
	im.packed = true
	im.push(content, h.Size)
	return nil
}

// nextDisk skips to the next member that is a disk. It returns io.EOF at the end of the archive.
func (a *archive) nextDisk() (*tar.Header, io.Reader, error) {
	for ; a.members < membersMax; a.members++ {
		h, err := a.r.Next()
		if errors.Is(err, io.EOF) {
			return nil, nil, err
		} else if err != nil && !errors.Is(err, tar.ErrInsecurePath) { // no member is written under its name
			return nil, nil, explain("tar", err)
		}
		content := bufio.NewReader(&layer{kind: "tar", r: a.r})
		head, err := content.Peek(sector)
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, nil, err
		}
		if isDisk(h, head) {
			return h, content, nil
		}
	}
	return nil, nil, fmt.Errorf("the tar archive has %d or more files, so it is a file tree: specify a disk image. If it contains one, %s", membersMax, untarAdvice)
}

// isDisk reports whether a member is a disk, and not a description, a manifest, a kernel or firmware.
func isDisk(h *tar.Header, head []byte) bool {
	name := strings.ToLower(path.Base(h.Name))
	if len(head) == 0 || strings.HasPrefix(name, "._") || strings.HasPrefix(name, "initr") { // ._NAME has the attributes of NAME on macOS
		return false
	}
	if c := compressionOf(head); c != nil {
		name, _ = c.strip(name)
	}
	ext := path.Ext(name)
	if slices.Contains(diskNames, ext) || formatOf(head) != nil {
		return true
	}
	return h.Size >= diskMin && h.Size%sector == 0 && !slices.Contains(companionNames, ext) && !has(head, 0, "MZ") && !has(head, 0, "\x7fELF")
}
