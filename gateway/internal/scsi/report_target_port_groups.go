package scsi

import (
	"context"
	"encoding/binary"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// reportTargetPortGroups is REPORT TARGET PORT GROUPS (SPC-4 6.37), with or without the extended header. The states
// come with the mapping. A host cannot set them, so there is no SET TARGET PORT GROUPS.
func reportTargetPortGroups(_ context.Context, a *attachment, c *Command) {
	format := c.CDB[1] >> 5
	if format > portGroupsExtended {
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(1, 7))
		return
	}
	c.reply(appendPortGroups(c.small[:0], a.groups, format), uint64(c.u32(6)))
}

// tpgsImplicit is the TPGS field of INQUIRY: access states change on their own, and hosts do not set them.
const tpgsImplicit = 1

// multiPort reports whether the logical unit has more than one target port.
func (a *attachment) multiPort() bool { return len(a.groups) > 1 }

// AccessState is an asymmetric access state (SPC-4 5.15.2.4). There is no transitioning state, because states change
// instantly.
type AccessState byte

// The states.
const (
	ActiveOptimized    AccessState = 0x0 // active/optimized: the path to use
	ActiveNonOptimized AccessState = 0x1 // active/non-optimized: serves the same commands
	Unavailable        AccessState = 0x3 // takes no commands for the volume
)

// supportedAccessStates is the byte of the states that a group can have: U_SUP, AN_SUP, AO_SUP.
const supportedAccessStates = 0x0B

// Values of PARAMETER DATA FORMAT in the CDB.
const (
	portGroupsLengthOnly = 0
	portGroupsExtended   = 1
)

// transitionTime is how long a host waits for a state change in progress, in seconds. With 0, a host uses its own
// default (Linux: 60 s).
const transitionTime = 10

// PortGroup is one target port group with its one port.
type PortGroup struct {
	Tag   uint16 // target port group
	Port  uint16 // relative target port identifier
	State AccessState
}

// appendPortGroups appends the parameter data of REPORT TARGET PORT GROUPS in the given format:
//
//	length only   LENGTH(4) { group }...
//	extended      LENGTH(4) FORMAT(6..4)=001b  IMPLICIT TRANSITION TIME  0(2) { group }...
//	group         PREF(7) STATE(3..0)  supported states  GROUP(2)  0  STATUS CODE  vendor  PORT COUNT { 0(2) PORT(2) }...
//
// Each group has one port. LENGTH counts the bytes after it, and the time is in seconds.
func appendPortGroups(p []byte, groups []PortGroup, format byte) []byte {
	start := len(p)
	p = append(p, 0, 0, 0, 0)
	if format == portGroupsExtended {
		p = append(p, portGroupsExtended<<4, transitionTime, 0, 0)
	}
	for _, g := range groups {
		p = append(p, byte(g.State), supportedAccessStates)
		p = binary.BigEndian.AppendUint16(p, g.Tag)
		p = append(p, 0, 0, 0, 1, 0, 0)
		p = binary.BigEndian.AppendUint16(p, g.Port)
	}
	binary.BigEndian.PutUint32(p[start:], uint32(len(p)-start-4))
	return p
}
