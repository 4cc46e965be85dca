package selftest

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

// aluaChecks check the paths to the logical unit and the target's report of them (asymmetric logical unit access).
func aluaChecks() map[string]targetCheck {
	return map[string]targetCheck{
		"rtpg": {
			Area: "ALUA", Title: "REPORT TARGET PORT GROUPS",
			Want:   "if TPGS is not 0: the group and the port of page 83h, active; each port once; only states that the group lists as supported",
			Advice: "The host treats the path as failed.", Run: targetPortGroups,
		},
		"stpg": {
			Area: "ALUA", Title: "SET TARGET PORT GROUPS", Want: "if TPGS is not 0: supported and reported with TPGS 2 and 3, neither with 1",
			Advice: "The host tries to set states that the target does not allow, or fails to set them when it must.", Run: setTargetPortGroups,
		},
		"alua portals": {
			Area: "ALUA", Title: "all portals", Want: "the same designators of the logical unit; a relative port for each portal group tag, in a group that every path reports",
			Advice: "Multipath software groups unrelated paths, or misses some.", Run: aluaPortals,
		},
	}
}

// Operation codes and service action of asymmetric access.
const (
	opMaintenanceIn  = 0xa3
	opMaintenanceOut = 0xa4
	actionPortGroups = 0x0a
	actionOperations = 0x0c
)

// portGroup is a target port group descriptor.
type portGroup struct {
	tag              uint16
	state, supported byte
	ports            []uint16
}

// supports reports whether the group lists its own state as supported, including the transitioning and offline states.
func (g *portGroup) supports() bool {
	bit, ok := map[byte]byte{0: 0, 1: 1, 2: 2, 3: 3, 4: 4, 14: 6, 15: 7}[g.state]
	return ok && g.supported>>bit&1 != 0
}

// tpgs returns the TPGS field of the INQUIRY data.
func tpgs(p *Probe) (byte, error) {
	b, err := p.Inquiry(p.Host, -1, 36)
	if err == nil && len(b) < 36 {
		err = fmt.Errorf("INQUIRY of %d bytes", len(b))
	}
	if err != nil {
		return 0, err
	}
	return b[5] >> 4 & 3, nil
}

// portGroups reads the report over a session, with or without the extended header.
func portGroups(h *wire.Host, extended bool) ([]portGroup, error) {
	cdb := make([]byte, 12)
	cdb[0], cdb[1] = opMaintenanceIn, actionPortGroups
	if extended {
		cdb[1] |= 0x20
	}
	binary.BigEndian.PutUint32(cdb[6:], 4096)
	d, err := dataOf(h, cdb, 4096)
	if err != nil {
		return nil, err
	}
	return parsePortGroups(d, extended)
}

func parsePortGroups(d []byte, extended bool) ([]portGroup, error) {
	if len(d) < 4 || uint64(len(d)) != 4+uint64(binary.BigEndian.Uint32(d)) {
		return nil, fmt.Errorf("%d bytes, which does not match the length field", len(d))
	}
	at := 4
	if extended {
		if len(d) < 8 || d[4]>>4&7 != 1 {
			return nil, errors.New("no extended header, although it was requested")
		}
		at = 8
	}
	var out []portGroup
	for d = d[at:]; len(d) > 0; {
		n := 8
		if len(d) >= n {
			n += 4 * int(d[7])
		}
		if len(d) < n {
			return nil, errors.New("a descriptor is truncated")
		}
		g := portGroup{tag: binary.BigEndian.Uint16(d[2:]), state: d[0] & 15, supported: d[1]}
		for i := 8; i < n; i += 4 {
			g.ports = append(g.ports, binary.BigEndian.Uint16(d[i+2:]))
		}
		out = append(out, g)
		d = d[n:]
	}
	return out, nil
}

// checkPortGroups checks a report against the port through which it came.
func checkPortGroups(groups []portGroup, rel, tag uint16) (*portGroup, error) {
	var own *portGroup
	seen := map[uint16]bool{}
	for i := range groups {
		g := &groups[i]
		if !g.supports() {
			return nil, fmt.Errorf("group %d is in state %d, but its supported states are %02Xh", g.tag, g.state, g.supported)
		}
		for _, port := range g.ports {
			if seen[port] {
				return nil, fmt.Errorf("port %d is listed twice", port)
			}
			seen[port] = true
			if port == rel && g.tag == tag {
				own = g
			}
		}
	}
	switch {
	case own == nil:
		return nil, fmt.Errorf("port %d of group %d from page 83h is not in the report", rel, tag)
	case own.state > 1:
		return nil, fmt.Errorf("group %d is in state %d", tag, own.state)
	}
	return own, nil
}

// ownPort returns the relative port and the port group from page 83h. A missing value is 0.
func ownPort(ds []Designator) (rel, group uint16) {
	for _, d := range ds {
		if d.Association == 1 && len(d.ID) == 4 {
			switch d.Kind {
			case 4:
				rel = binary.BigEndian.Uint16(d.ID[2:])
			case 5:
				group = binary.BigEndian.Uint16(d.ID[2:])
			}
		}
	}
	return rel, group
}

func targetPortGroups(p *Probe) (string, error) {
	if tpgs, err := tpgs(p); err != nil || tpgs == 0 {
		return "", orSkip(err, "TPGS is 0: all paths are equal")
	}
	ds, err := p.Designators(p.Host)
	if err != nil {
		return "", err
	}
	rel, tag := ownPort(ds)
	groups, err := portGroups(p.Host, false)
	if err != nil {
		return "", err
	}
	own, err := checkPortGroups(groups, rel, tag)
	if err != nil {
		return "", err
	}
	found := fmt.Sprintf("%d groups, this one active/optimized", len(groups))
	if own.state == 1 {
		found = fmt.Sprintf("%d groups, this one active/non-optimized", len(groups))
	}
	extended, err := portGroups(p.Host, true)
	switch {
	case isUnsupported(err):
		return found + ", no extended header", nil
	case err != nil:
		return "", fmt.Errorf("extended header: %w", err)
	}
	if _, err := checkPortGroups(extended, rel, tag); err != nil {
		return "", fmt.Errorf("extended header: %w", err)
	}
	return found, nil
}

// orSkip returns err or, if that is nil, a skip.
func orSkip(err error, why string) error {
	if err != nil {
		return err
	}
	return skipf("%s", why)
}

func setTargetPortGroups(p *Probe) (string, error) {
	tpgs, err := tpgs(p)
	if err != nil || tpgs == 0 {
		return "", orSkip(err, "TPGS is 0: all paths are equal")
	}
	explicit := tpgs&2 != 0
	cdb := make([]byte, 12)
	cdb[0], cdb[1], cdb[2], cdb[3], cdb[5] = opMaintenanceIn, actionOperations, 2, opMaintenanceOut, actionPortGroups
	binary.BigEndian.PutUint32(cdb[6:], 64)
	d, err := p.Data(cdb, 64)
	switch {
	case isUnsupported(err): // an absent command is not reported
	case err != nil || len(d) < 2:
		return "", fmt.Errorf("REPORT SUPPORTED OPERATION CODES: %d bytes: %w", len(d), orGood(err))
	case explicit != (d[1]&7 == 3):
		return "", fmt.Errorf("TPGS %d, but reported with SUPPORT %d", tpgs, d[1]&7)
	}
	if explicit {
		return "reported", nil
	}
	return p.Sense([]byte{opMaintenanceOut, actionPortGroups, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0}, 0, nil, 5, 0)
}

// portalsMax bounds the portals that the check tries.
const portalsMax = 16

func aluaPortals(p *Probe) (string, error) {
	if tpgs, err := tpgs(p); err != nil || tpgs == 0 {
		return "", orSkip(err, "TPGS is 0: all paths are equal")
	}
	addresses, _, err := discoverAddresses(p)
	if err != nil {
		return "", err
	}
	first, err := p.Designators(p.Host)
	if err != nil {
		return "", err
	}
	id, err := BestDesignator(first)
	if err != nil {
		return "", err
	}
	ports := tagPorts{}
	away := 0
	for _, a := range addresses[:min(len(addresses), portalsMax)] {
		portal, tag, _ := strings.Cut(a, ",")
		h, err := p.DialAt(portal, p.Initiator, nil)
		if refused, ok := errors.AsType[*wire.LoginError](err); ok && refused.Class > 1 { // 1 is a redirection
			return "", fmt.Errorf("%s: %w", portal, err)
		}
		if err != nil { // down, not routable from here, or redirected
			away++
			continue
		}
		p.Others = append(p.Others, h)
		ds, err := p.Designators(h)
		if err != nil {
			return "", fmt.Errorf("%s: %w", portal, err)
		}
		if a, b := ofUnit(first), ofUnit(ds); a != b {
			return "", fmt.Errorf("%s has designators %s, here they are %s", portal, b, a)
		}
		rel, group := ownPort(ds)
		for _, over := range []*wire.Host{h, p.Host} {
			groups, err := portGroups(over, false)
			if err == nil {
				_, err = checkPortGroups(groups, rel, group)
			}
			if err != nil {
				return "", fmt.Errorf("%s: %w", portal, err)
			}
		}
		if err := ports.add(tag, rel); err != nil {
			return "", fmt.Errorf("%s: %w", portal, err)
		}
	}
	if len(ports) < 2 {
		return "", skipf("%d of %d portals are reachable, in %d portal groups", len(addresses)-away, len(addresses), len(ports))
	}
	found := fmt.Sprintf("%d portal groups, %s", len(ports), id)
	if away > 0 {
		found += fmt.Sprintf(", %d portals are unreachable", away)
	}
	return found, nil
}

// tagPorts has the relative port identifier of each portal group tag. An iSCSI portal group is a SCSI target port,
// and each port has a relative port identifier of its own.
type tagPorts map[string]uint16

// add records the port of a portal in the group with that tag. It returns an error if another portal contradicts it.
func (m tagPorts) add(tag string, port uint16) error {
	for t, p := range m {
		if (t == tag) != (p == port) {
			return fmt.Errorf("relative port %d with portal group tag %s, and relative port %d with tag %s elsewhere", port, tag, p, t)
		}
	}
	m[tag] = port
	return nil
}

// ofUnit formats the designators of the logical unit, which must be equal on every path.
func ofUnit(ds []Designator) string {
	var out []string
	for _, d := range ds {
		if d.Association == 0 {
			out = append(out, fmt.Sprintf("%d/%d:%x", d.Kind, d.CodeSet, d.ID))
		}
	}
	return strings.Join(out, " ")
}
