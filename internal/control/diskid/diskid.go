// Package diskid derives the names under which hosts know a volume. They come from the designators in its VPD page 83h: its NAA,
// or those of the LUN whose identity it has kept.
//
// A designator is a descriptor of SPC-4 7.8.6.1: code set, association and type, a zero, the length, and the value.
package diskid

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// header is the length of a designator without its value, and designatorsMax the number of those that a volume reports.
const header, designatorsMax = 4, 32

// The types of designators.
const (
	typeT10  = 1
	typeEUI  = 2
	typeNAA  = 3
	typeName = 8
)

type designator []byte

func (d designator) kind() byte    { return d[1] & 0x0F }
func (d designator) value() []byte { return d[header:] }

// text returns the value of a designator that is a string.
func (d designator) text() string {
	s, _, _ := strings.Cut(string(d.value()), "\x00")
	return s
}

// naa returns the format of an NAA designator, or 0 for another type.
func (d designator) naa() byte {
	if d.kind() != typeNAA || len(d) == header {
		return 0
	}
	return d[header] >> 4
}

func (d designator) binary() bool { return d.kind() == typeNAA || d.kind() == typeEUI }

// Kept returns the designators that a volume reports in place of its own, or nil if it has not kept any. Malformed ones are
// omitted. If hosts could not name a disk by the others, the volume's NAA is added.
func Kept(v *metav1.Volume) [][]byte {
	if len(v.GetIdentity().GetDesignators()) == 0 {
		return nil
	}
	return designators(v)
}

func designators(v *metav1.Volume) (all [][]byte) {
	for _, d := range v.GetIdentity().GetDesignators() {
		if len(d) > header && int(d[3]) == len(d)-header && d[1]&0x30 == 0 && len(all) < designatorsMax {
			all = append(all, d)
		}
	}
	if !slices.ContainsFunc(all, func(d []byte) bool { return udevRank(d) > 0 }) {
		all = append(all, append([]byte{1, typeNAA, 0, byte(len(v.GetNaa()))}, v.GetNaa()...))
	}
	return all
}

// Names are the names of a volume on hosts.
type Names struct {
	// Kernel is the attribute wwid in Linux's sysfs, without escapes and zero bytes: naa.6001….
	Kernel string
	// WWID is udev's ID_SERIAL, which names the multipath device and the link scsi-… in /dev/disk/by-id: 36001….
	WWID string
	// ESXi is the name of the device: naa.6001….
	ESXi string
	// Windows is the UniqueId of the disk: 6001…, in upper case.
	Windows string
}

// Of returns the names of a volume.
func Of(v *metav1.Volume) Names {
	all := designators(v)
	best := func(rank func(designator) int) designator {
		return slices.MaxFunc(all, func(a, b []byte) int { return rank(a) - rank(b) }) // the first of equals
	}
	return Names{Kernel: kernel(best(kernelRank)), WWID: wwid(best(udevRank)), ESXi: esxi(best(udevRank)), Windows: windows(best(windowsRank))}
}

// kernelRank orders designators as Linux's scsi_vpd_lun_id does.
func kernelRank(d designator) int {
	switch d.kind() {
	case typeName:
		return 9
	case typeNAA:
		return map[byte]int{6: 8, 5: 5, 4: 4, 3: 1}[d.naa()]
	case typeEUI:
		return map[int]int{16: 7, 12: 6, 8: 3}[len(d.value())]
	case typeT10:
		return 1
	}
	return 0
}

// udevRank orders designators as udev's scsi_id does.
func udevRank(d designator) int {
	switch d.kind() {
	case typeNAA:
		return 3 + map[byte]int{6: 2, 5: 1}[d.naa()]
	case typeEUI:
		return 2
	case typeT10:
		return 1
	}
	return 0
}

// windowsRank orders designators by the types that the class MSFT_Disk prefers.
func windowsRank(d designator) int {
	if d.kind() == typeName {
		return 9
	}
	return udevRank(d)
}

var prefixes = map[byte]string{typeT10: "t10.", typeEUI: "eui.", typeNAA: "naa."}

func kernel(d designator) string {
	if d.binary() {
		return prefixes[d.kind()] + hex.EncodeToString(d.value())
	}
	return prefixes[d.kind()] + strings.ReplaceAll(string(d.value()), "\x00", "")
}

func wwid(d designator) string {
	if d.binary() {
		return fmt.Sprintf("%d%x", d.kind(), d.value())
	}
	return strings.Map(func(r rune) rune {
		if alphanumeric(r) || strings.ContainsRune("#+-.:=@", r) {
			return r
		}
		return '_'
	}, strings.Join(strings.Fields("1"+d.text()), "_"))
}

func esxi(d designator) string {
	if d.binary() {
		return kernel(d)
	}
	name := []byte(prefixes[typeT10])
	for _, c := range d.value() {
		switch {
		case alphanumeric(rune(c)):
			name = append(name, c)
		case c == ' ':
			name = append(name, '_')
		default:
			name = fmt.Appendf(name, "%02X", c)
		}
	}
	return string(name)
}

func windows(d designator) string {
	if d.binary() {
		return fmt.Sprintf("%X", d.value())
	}
	return d.text()
}

func alphanumeric(r rune) bool {
	return r >= '0' && r <= '9' || r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z'
}
