// Package blockdev identifies the block devices of a Linux machine, and the physical disks below a directory. It reads
// only sysfs, procfs and udev's database, so it needs no privileges and does not wait for a failed disk.
//
// Models and serial numbers come from a device's firmware. This package returns them as printable text of limited length.
package blockdev

import (
	"slices"
	"strings"
	"unicode"
)

// Limits of a Location: the number of drives, and the length of paths and of other text in characters.
const (
	drivesMax = 16
	pathMax   = 255
	textMax   = 64
)

// Location identifies the disk of a data directory. It is part of a chunkserver's record in etcd.
type Location struct {
	Machine string `json:"machine,omitempty"`
	Dir     string `json:"dir"`
	// Device holds the file system. It is empty if the file system has no block device.
	Device string `json:"device,omitempty"`
	// Drives are the physical disks below Device.
	Drives []Drive `json:"drives,omitempty"`
	// Encrypted means that every path from Device to the drives passes through dm-crypt.
	Encrypted bool `json:"encrypted,omitempty"`
}

// Drive is a whole disk that is not built from other block devices.
type Drive struct {
	Device string `json:"device"`
	Model  string `json:"model,omitempty"`
	Serial string `json:"serial,omitempty"`
}

// Clean returns the location with printable text, within the limits.
func (l Location) Clean() Location {
	out := Location{Machine: clean(l.Machine, textMax), Dir: clean(l.Dir, pathMax), Device: clean(l.Device, pathMax), Encrypted: l.Encrypted}
	for _, d := range l.Drives[:min(len(l.Drives), drivesMax)] {
		out.Drives = append(out.Drives, Drive{Device: clean(d.Device, textMax), Model: clean(d.Model, textMax), Serial: clean(d.Serial, textMax)})
	}
	return out
}

// clean removes the padding of text, shortens it to limit characters, and replaces those that are not printable.
func clean(text string, limit int) string {
	runes := []rune(strings.Trim(text, " \t\r\n\x00"))
	if len(runes) > limit {
		runes = append(runes[:limit-1], '…')
	}
	for i, r := range runes {
		if !unicode.IsPrint(r) || r == unicode.ReplacementChar {
			runes[i] = '?'
		}
	}
	return string(runes)
}

// Equal reports whether two locations are the same. Either may be nil.
func (l *Location) Equal(o *Location) bool {
	if l == nil || o == nil {
		return l == o
	}
	return l.Machine == o.Machine && l.Dir == o.Dir && l.Device == o.Device && l.Encrypted == o.Encrypted && slices.Equal(l.Drives, o.Drives)
}

// Models returns the distinct models of the drives, separated by " + ".
func (l Location) Models() string { return l.join(func(d Drive) string { return d.Model }) }

// Serials returns the distinct serial numbers of the drives, separated by " + ".
func (l Location) Serials() string { return l.join(func(d Drive) string { return d.Serial }) }

func (l Location) join(field func(Drive) string) string {
	var all []string
	for _, d := range l.Drives {
		if f := field(d); f != "" && !slices.Contains(all, f) { // the paths of a multipath device repeat
			all = append(all, f)
		}
	}
	return strings.Join(all, " + ")
}

// String returns the location as all messages show it: "m2:/srv/d1, /dev/mapper/data on /dev/sdb, serial S3Z9NB0K".
func (l Location) String() string {
	text := l.Dir
	if l.Machine != "" {
		text = l.Machine + ":" + text
	}
	if l.Device != "" {
		text += ", " + l.Device
	}
	// The name of a partition contains that of its disk.
	if below := l.join(func(d Drive) string { return d.Device }); !strings.HasPrefix(l.Device, below) {
		text += " on " + below
	}
	if serials := l.Serials(); serials != "" {
		text += ", serial " + serials
	}
	if l.Encrypted {
		text += ", encrypted"
	}
	return text
}
