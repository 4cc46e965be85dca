package imagefile

import (
	"bytes"
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// formatRaw is the format of a plain disk image.
const formatRaw = "raw"

// sector is the unit of most image formats, in bytes.
const sector = 512

// imageFormat is a disk format that qemu-img converts.
type imageFormat struct {
	// name is the value of --format, and title the name in messages.
	name, title string
	// driver selects and configures the driver of qemu-img, as members of a JSON object.
	driver string
	is     func(head []byte) bool
	// inspect rejects an image that is truncated or refers to another file.
	inspect func(*inspector)
}

var formats = []imageFormat{
	{"qcow2", "qcow2", `"driver":"qcow2"`, isQcow2, inspectQcow2},
	{"vmdk", "VMDK", `"driver":"vmdk"`, magic(0, vmdkMagic), inspectVMDK},
	// By default qemu-img takes the size of many VHD images from their geometry, which drops the last sectors.
	{"vhd", "VHD", `"driver":"vpc","force_size_calc":"current_size"`, magic(0, vhdMagic), inspectVHD},
	{"vhdx", "VHDX", `"driver":"vhdx"`, magic(0, "vhdxfile"), inspectVHDX},
	{"vdi", "VDI", `"driver":"vdi"`, magic(0x40, "\x7f\x10\xda\xbe"), inspectVDI},
}

func formatNamed(name string) *imageFormat {
	for i := range formats {
		if formats[i].name == name {
			return &formats[i]
		}
	}
	return nil
}

// formatOf detects the format from the first bytes, or returns nil.
func formatOf(head []byte) *imageFormat {
	for i := range formats {
		if formats[i].is(head) {
			return &formats[i]
		}
	}
	return nil
}

const (
	toRaw       = "convert it first (qemu-img convert -O raw FILE disk.raw)"
	trustedOnly = "if you trust it, " + toRaw
	wrongLink   = "use the URL of the image itself"
	rbdExport   = "export that as a raw disk (rbd export POOL/IMAGE disk.raw), and import the result"
)

// foreign are the known formats that cannot be imported, each with its remedy.
var foreign = []struct {
	is           func(head []byte) bool
	kind, remedy string
}{
	{magic(0, "PK\x03\x04"), "a zip archive", "unpack it first (unzip FILE)"},
	{magic(0, "7z\xbc\xaf\x27\x1c"), "a 7z archive", "unpack it first (7z x FILE)"},
	{magic(0, "Rar!\x1a\x07"), "a RAR archive", "unpack it first (unrar x FILE)"},
	{magic(0, "\x04\x22\x4d\x18", "\x02\x21\x4c\x18"), "compressed with lz4", "unpack it first (lz4 -dc FILE >disk.img)"},
	{isLZMA, "compressed with lzma", "unpack it first (xz -dc FILE >disk.img)"},
	{magic(0, "LZIP\x01"), "compressed with lzip", "unpack it first (lzip -dc FILE >disk.img)"},
	{magic(0, "\x89LZO\x00"), "compressed with lzop", "unpack it first (lzop -dc FILE >disk.img)"},
	{magic(0, "\x1f\x9d\x90"), "compressed with compress", "unpack it first (gzip -dc FILE >disk.img)"},
	{magic(0, qcowMagic+qcowVersion1), "a qcow image of version 1", trustedOnly},
	{magic(0, "QED\x00"), "a QED image", trustedOnly},
	{magic(0, "WithoutFreeSpace", "WithouFreSpacExt"), "a Parallels image", trustedOnly},
	{magic(0, "Bochs Virtual HD Image"), "a Bochs image", trustedOnly},
	{isVMDKDescriptor, "a VMDK descriptor, whose data is in other files", trustedOnly},
	{magic(0, "COWD", "\xbe\xba\xfe\xca\x00\x00\x00\x00"), "a part of an ESXi snapshot", "convert its descriptor first (qemu-img convert -O raw DESCRIPTOR.vmdk disk.raw)"},
	{magic(0, "\x3a\xff\x26\xed"), "an Android sparse image", "convert it first (simg2img FILE disk.raw)"},
	{magic(0, "VMA\x00"), "a Proxmox backup", "unpack it first (vma extract FILE DIRECTORY)"},
	{
		magic(0, "rbd diff v1\n", "rbd diff v2\n"), "a stream of rbd export-diff",
		"apply it to an image in Ceph (rbd import-diff FILE POOL/IMAGE), " + rbdExport,
	},
	{
		magic(0, "rbd image v2\n"), "an export of Ceph in format 2",
		"load it into Ceph (rbd import --export-format 2 FILE POOL/IMAGE), " + rbdExport,
	},
	{
		isZFSStream, "a stream of zfs send",
		"receive it (zfs receive POOL/NAME <FILE), and import the device /dev/zvol/POOL/NAME, or the disk image among the received files",
	},
	{
		magic(0, "btrfs-stream\x00"), "a stream of btrfs send",
		"receive it (btrfs receive -f FILE DIRECTORY), and import the disk image among the received files",
	},
	{magic(0, "xFSdump0"), "an xfsdump archive of files", "restore it (xfsrestore -f FILE DIRECTORY), and import the disk image among the restored files"},
	{magic(0, "partclone-image"), "an image of Partclone or Clonezilla", "convert it first (partclone.restore --restore_raw_file -C -s FILE -o disk.raw)"},
	{magic(0, "\x00ntfsclone-image"), "an ntfsclone image", "convert it first (ntfsclone --restore-image --output disk.raw FILE)"},
	{magic(0, "EVF\t\r\n\xff\x00"), "an EWF (E01) image", "convert it first (ewfexport -u -f raw -t disk FILE)"},
	{magic(0, "MSWIM\x00"), "a WIM archive of files", "specify a disk image"},
	{magic(0, "version https://git-lfs"), "a Git LFS pointer", "fetch the image first (git lfs pull)"},
	{isMarkup, "a web page or an XML document", wrongLink},
}

func has(b []byte, at int, text string) bool {
	return len(b) >= at && bytes.HasPrefix(b[at:], []byte(text))
}

// magic returns a test for one of several byte strings at an offset.
func magic(at int, texts ...string) func([]byte) bool {
	return func(head []byte) bool {
		return slices.ContainsFunc(texts, func(text string) bool { return has(head, at, text) })
	}
}

// isLZMA recognizes the usual properties, a dictionary of a multiple of 64 KiB, and a length that is unknown or plausible.
func isLZMA(head []byte) bool {
	return has(head, 0, "\x5d\x00\x00") && !has(head, 3, "\x00\x00") && magic(11, "\xff\xff\x00", "\x00\x00\x00")(head)
}

// isZFSStream recognizes the record DRR_BEGIN, whose type is 0, with DMU_BACKUP_MAGIC in the byte order of the sender.
func isZFSStream(head []byte) bool {
	return has(head, 0, "\x00\x00\x00\x00") && magic(8, "\xac\xcb\xba\xf5\x02\x00\x00\x00", "\x00\x00\x00\x02\xf5\xba\xcb\xac")(head)
}

// isText reports whether the first sector has no binary data.
func isText(head []byte) bool {
	return !bytes.ContainsFunc(head[:min(len(head), sector)], func(r rune) bool { return r < ' ' && !strings.ContainsRune("\t\n\f\r", r) })
}

func isMarkup(head []byte) bool {
	kind := http.DetectContentType(bytes.TrimPrefix(head, []byte("\ufeff")))
	return isText(head) && (strings.HasPrefix(kind, "text/html") || strings.HasPrefix(kind, "text/xml"))
}

// asRaw says how to import the innermost layer as it is.
func (im *Image) asRaw() string { return "pass " + im.formatFlag(formatRaw) }

// subject names the innermost layer.
func (im *Image) subject() string {
	if im.layers > 0 {
		return "the content of " + im.Name
	}
	return im.Name
}

// describe detects the kind of file from the first bytes, or returns "". Only an unsupported format has a remedy.
func describe(head []byte) (kind, remedy string) {
	if f := formatOf(head); f != nil {
		return "a " + f.title + " image", ""
	}
	if c := compressionOf(head); c != nil {
		return "compressed with " + c.name, ""
	}
	if isTar(head) {
		return "a tar archive", ""
	}
	for _, f := range foreign {
		if f.is(head) {
			return f.kind, f.remedy
		}
	}
	return "", ""
}

// identify returns the format of the innermost layer, nil for raw.
func (im *Image) identify() (*imageFormat, error) {
	kind, remedy := describe(im.head)
	announced := cmp.Or(im.sought, im.announced())
	found := formatOf(im.head)
	switch {
	case im.textType && isText(im.head):
		return nil, fmt.Errorf("%s is a web page or another document: %s", im.Name, wrongLink)
	case im.format == formatRaw:
		if kind != "" {
			im.o.Note("%s seems to be %s, but --format raw copies it as it is", im.subject(), kind)
		}
		return nil, nil
	case announced != nil && announced == found:
		return found, nil
	case announced != nil && announced.name == "vhd" && (kind == "" || im.file == nil || im.isFixedVHD()): // a fixed VHD has only a footer
		return announced, nil
	case remedy != "":
		if im.layers > 0 {
			remedy = "extract it from there, then " + remedy
		}
		return nil, fmt.Errorf("%s is %s: %s. If it really is a raw image, %s", im.subject(), kind, remedy, im.asRaw())
	case kind != "":
		return nil, im.ambiguous(kind, found)
	case im.format != "" || im.sought != nil:
		return nil, fmt.Errorf("%s is not a %s image. If it is a raw one, %s", im.subject(), announced.title, im.asRaw())
	case im.isFixedVHD():
		return nil, im.ambiguous("a fixed VHD image", formatNamed("vhd"))
	}
	return nil, nil
}

// ambiguous refuses a layer that looks like a format which nothing has announced. found is nil for compression and tar.
func (im *Image) ambiguous(kind string, found *imageFormat) error {
	name := layerName(compressionOf(im.head))
	if found != nil {
		name = found.name
	}
	inside := "pass " + im.formatFlag(name)
	if im.device {
		inside = "redirect the device to --from - " + im.formatFlag(name)
	}
	return fmt.Errorf("%s seems to be %s, but a raw disk can have the same content. To import the disk inside it, %s. To copy it as it is, as for an export, %s",
		im.subject(), kind, inside, im.asRaw())
}
