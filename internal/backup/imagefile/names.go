package imagefile

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// formatInName returns the disk format that a file name in lower case announces, or nil.
func formatInName(name string) *imageFormat {
	if strings.HasSuffix(name, "-flat.vmdk") { // VMware's name for a raw disk
		return nil
	}
	return formatNamed(strings.TrimPrefix(path.Ext(name), "."))
}

// namesLayer reports whether a file name announces compression or tar.
func namesLayer(name string) bool {
	return tarNames[path.Ext(name)] || slices.ContainsFunc(compressions, func(c compression) bool {
		_, named := c.strip(name)
		return named
	})
}

// foreignNames are the extensions of the formats that other programs read, and an import does not.
var foreignNames = []string{".zip", ".7z", ".rar", ".lz4", ".lzma", ".lz", ".lzo", ".qcow", ".qed", ".hds", ".vma", ".ovf"}

// CheckRawName refuses a name for a raw image that announces another format.
func CheckRawName(file string) error {
	name := strings.ToLower(file)
	switch f := formatInName(name); {
	case f != nil:
		return fmt.Errorf("%s is named like a %s image, but would be a raw one: write NAME.raw instead, and convert that (qemu-img convert -f raw -O %s NAME.raw NAME.%s)",
			file, f.title, f.qemuName(), f.name)
	case namesLayer(name), slices.Contains(foreignNames, path.Ext(name)):
		return fmt.Errorf("%s is named like a %s file, but would be a raw image: write NAME.raw instead. To compress it, write to - and pipe that into a program such as zstd",
			file, path.Ext(name))
	}
	return nil
}

// qemuName returns the name of the format in qemu-img.
func (f *imageFormat) qemuName() string {
	if f.name == "vhd" {
		return "vpc"
	}
	return f.name
}

// parseFormat splits Options.Format, such as qcow2.xz, into the format of the disk and the layers around it.
func (im *Image) parseFormat() error {
	if im.o.Format == "" {
		return nil
	}
	for i, part := range strings.Split(im.o.Format, ".") {
		switch {
		case i == 0 && (part == formatRaw || formatNamed(part) != nil):
			im.format = part
		case namesLayer("." + part):
			im.told += "." + part
		default:
			return fmt.Errorf("--format %q: choose raw, qcow2, vmdk, vhd, vhdx, vdi, ova or tar, and add .gz, .xz, .zst or .bz2 if it is compressed", im.o.Format)
		}
	}
	return nil
}

// announced returns the disk format that --format, or else the name, announces for the innermost layer, or nil.
func (im *Image) announced() *imageFormat {
	if im.format != "" {
		return formatNamed(im.format)
	}
	return formatInName(im.inner)
}

// mayUnpack reports whether the innermost layer is known not to be a raw disk. It looks compressed with c, or like a tar archive
// if c is nil.
func (im *Image) mayUnpack(c *compression) bool {
	for _, name := range []string{im.inner, im.told} {
		if tarNames[path.Ext(name)] { // an OVA or a box may be compressed
			return true
		}
		if c != nil {
			if _, named := c.strip(name); named {
				return true
			}
		}
	}
	return false
}

// holdsImage reports whether the innermost layer may be unpacked in search of an announced format. A fixed VHD begins with
// the content of its disk, so that says nothing.
func (im *Image) holdsImage(c *compression) bool {
	f := im.announced()
	return f != nil && f.name != "vhd" && (c != nil || im.format != "")
}

// formatFlag returns the option that reads the innermost layer as a format.
func (im *Image) formatFlag(format string) string {
	if im.explicit || namesLayer("."+format) {
		format += im.unpacked
	}
	return "--format " + format
}
