package selftest

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

// identityChecks check how the logical unit identifies itself.
func identityChecks() map[string]targetCheck {
	return map[string]targetCheck{
		"inquiry": {
			Area: "INQUIRY", Title: "standard data", Want: "a connected disk, VERSION 4 or more, response data format 2, printable names",
			Advice: "The host does not recognize the device as a usable disk.", Run: inquiryStandard,
		},
		"inquiry iscsi": {
			Area: "INQUIRY", Title: "iSCSI version descriptor", Want: "version descriptor 0960h",
			Advice: "The Windows logo tests require it; hosts work without it.", Run: inquiryDescriptor,
		},
		"lun 0": {
			Area: "INQUIRY", Title: "LUN 0", Want: "responds to INQUIRY, peripheral qualifier 0 or 1",
			Advice: "Without a response from LUN 0 the host does not look for other LUNs.", Run: inquiryLUN0,
		},
		"lun absent": {
			Area: "INQUIRY", Title: "LUN that is not mapped", Want: "05/25/00",
			Advice: "Only this sense code tells the host that a device is permanently gone.", Run: lunAbsent,
		},
		"report luns": {
			Area: "INQUIRY", Title: "REPORT LUNS", Want: "lists this LUN", Advice: "The host uses it to find LUNs.", Run: reportLUNs,
		},
		"vpd 00": {
			Area: "VPD", Title: "page 00h", Want: "lists 00h, 80h and 83h in ascending order, and every listed page can be read",
			Advice: "The host reads only pages that are listed.", Run: vpdList,
		},
		"vpd 80": {
			Area: "VPD", Title: "page 80h, serial number", Want: "a printable serial number",
			Advice: "Hosts use it to identify devices; give each volume its own.", Run: vpdSerial,
		},
		"vpd 83": {
			Area: "VPD", Title: "page 83h, designator of the logical unit", Want: "a NAA, EUI-64 or name string designator of the logical unit",
			Advice: "Without it the host makes up a name that two paths do not share.", Run: vpdDesignator,
		},
		"vpd 83 paths": {
			Area: "VPD", Title: "page 83h on two paths", Want: "the same designator of the logical unit",
			Advice: "Multipath software sees two devices and corrupts both: every path must report the same designator.", Run: vpdPaths,
		},
		"vpd 83 port": {
			Area: "VPD", Title: "page 83h, target port", Want: "a relative target port identifier and, if TPGS is not 0, a target port group",
			Advice: "Multipath software cannot tell the paths apart.", Run: vpdPort,
		},
		"vpd b1": {
			Area: "VPD", Title: "page B1h, rotation rate", Want: "length 3Ch",
			Advice: "The host does not know whether to defragment or to trim.", Run: vpdCharacteristics,
		},
	}
}

func printable(b []byte) bool {
	return !slices.ContainsFunc(b, func(c byte) bool { return c < 0x20 || c > 0x7e })
}

func inquiryStandard(p *Probe) (string, error) {
	b, err := p.Inquiry(p.Host, -1, 96)
	switch {
	case err != nil:
		return "", err
	case len(b) < 36 || int(b[4])+5 < 36:
		return "", fmt.Errorf("%d bytes, additional length %d", len(b), b[4])
	case b[0] != 0:
		return "", fmt.Errorf("peripheral qualifier and type %02x", b[0])
	case b[2] < 4:
		return "", fmt.Errorf("VERSION %d", b[2])
	case b[3]&0x0f != 2:
		return "", fmt.Errorf("response data format %d", b[3]&0x0f)
	case !printable(b[8:36]):
		return "", fmt.Errorf("names %q", b[8:36])
	}
	return fmt.Sprintf("VERSION %d, %q", b[2], strings.Join(strings.Fields(string(b[8:36])), " ")), nil
}

func inquiryDescriptor(p *Probe) (string, error) {
	b, err := p.Inquiry(p.Host, -1, 96)
	if err != nil {
		return "", err
	}
	var found []string
	for i := 58; i+2 <= min(len(b), 74); i += 2 {
		if d := binary.BigEndian.Uint16(b[i:]); d != 0 {
			found = append(found, fmt.Sprintf("%04Xh", d))
		}
	}
	if !slices.Contains(found, "0960h") {
		return "", fmt.Errorf("version descriptors %v", found)
	}
	return strings.Join(found, " "), nil
}

func inquiryLUN0(p *Probe) (string, error) {
	was := p.Host.LUN
	p.Host.LUN = 0
	defer func() { p.Host.LUN = was }()
	b, err := p.Inquiry(p.Host, -1, 36)
	switch {
	case err != nil:
		return "", err
	case len(b) == 0 || b[0]>>5 > 1:
		return "", fmt.Errorf("peripheral byte % x: the host stops here", b[:min(1, len(b))])
	}
	return fmt.Sprintf("peripheral qualifier %d, type %02Xh", b[0]>>5, b[0]&0x1f), nil
}

func lunAbsent(p *Probe) (string, error) {
	was := p.Host.LUN
	defer func() { p.Host.LUN = was }()
	luns, err := listLUNs(p)
	if err != nil {
		return "", err
	}
	n := uint16(255)
	for slices.Contains(luns, wire.LUN(n)) {
		n--
	}
	p.Host.LUN = wire.LUN(n)
	return p.Sense([]byte{opTestUnitReady, 0, 0, 0, 0, 0}, 0, nil, 5, 0x25)
}

// listLUNs reads the list of LUNs.
func listLUNs(p *Probe) ([]uint64, error) {
	cdb := make([]byte, 12)
	cdb[0] = 0xa0
	binary.BigEndian.PutUint32(cdb[6:], 65536)
	b, err := p.Data(cdb, 65536)
	if err != nil {
		return nil, err
	}
	if len(b) < 8 || len(b)%8 != 0 {
		return nil, fmt.Errorf("REPORT LUNS of %d bytes", len(b))
	}
	var out []uint64
	for b = b[8:]; len(b) >= 8; b = b[8:] {
		out = append(out, binary.BigEndian.Uint64(b))
	}
	return out, nil
}

func reportLUNs(p *Probe) (string, error) {
	luns, err := listLUNs(p)
	if err != nil {
		return "", err
	}
	if !slices.Contains(luns, p.Host.LUN) {
		return "", fmt.Errorf("%d LUNs, %016x is not one of them", len(luns), p.Host.LUN)
	}
	return fmt.Sprintf("%d LUNs", len(luns)), nil
}

func vpdList(p *Probe) (string, error) {
	b, err := p.VPD(0)
	if err != nil {
		return "", err
	}
	pages := b[4:]
	if !slices.IsSorted(pages) || !slices.Contains(pages, 0) || !slices.Contains(pages, 0x80) || !slices.Contains(pages, 0x83) {
		return "", fmt.Errorf("pages % x", pages)
	}
	for _, page := range pages {
		if _, err := p.VPD(page); err != nil {
			return "", err
		}
	}
	return fmt.Sprintf("pages % x", pages), nil
}

func vpdSerial(p *Probe) (string, error) {
	b, err := p.VPD(0x80)
	if err != nil {
		return "", err
	}
	s := strings.TrimSpace(string(b[4:]))
	if s == "" || !printable(b[4:]) {
		return "", fmt.Errorf("%q", b[4:])
	}
	return s, nil
}

func vpdDesignator(p *Probe) (string, error) {
	ds, err := p.Designators(p.Host)
	if err != nil {
		return "", err
	}
	return BestDesignator(ds)
}

func vpdPaths(p *Probe) (string, error) {
	h, err := p.Open()
	if err != nil {
		return "", err
	}
	var names [2]string
	for i, h := range []*wire.Host{p.Host, h} {
		ds, err := p.Designators(h)
		if err != nil {
			return "", err
		}
		if names[i], err = BestDesignator(ds); err != nil {
			return "", err
		}
	}
	if names[0] != names[1] {
		return "", fmt.Errorf("%s and %s", names[0], names[1])
	}
	return names[0], nil
}

func vpdPort(p *Probe) (string, error) {
	ds, err := p.Designators(p.Host)
	if err != nil {
		return "", err
	}
	tpgs, err := tpgs(p)
	if err != nil {
		return "", err
	}
	rel, group := ownPort(ds)
	if rel == 0 || tpgs != 0 && group == 0 {
		return "", fmt.Errorf("port %d, group %d, TPGS %d", rel, group, tpgs)
	}
	return fmt.Sprintf("port %d, group %d", rel, group), nil
}

func vpdCharacteristics(p *Probe) (string, error) {
	b, err := p.VPD(0xb1)
	if err != nil {
		return "", err
	}
	if len(b) != 64 {
		return "", fmt.Errorf("%d bytes", len(b))
	}
	return fmt.Sprintf("medium rotation rate %d", binary.BigEndian.Uint16(b[4:])), nil
}
