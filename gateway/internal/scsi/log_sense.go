package scsi

import (
	"context"
	"encoding/binary"
	"math"
	"slices"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// logSense is LOG SENSE (SPC-4 6.8). No value is accumulated or saved. So the PC field has no effect, and the table
// refuses SP.
func logSense(ctx context.Context, a *attachment, c *Command) {
	var space logSpace
	if c.CDB[2]&0x3F == logProvisioning {
		space = a.space(ctx)
	}
	p, fault := appendLogPage(c.small[:0], c.CDB[2]&0x3F, c.CDB[3], c.u16(5), space)
	switch fault {
	case logBadPage:
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(2, 5))
	case logBadSubpage:
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(3, 7))
	case logBadPointer:
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(5, 7))
	default:
		c.reply(p, uint64(c.u16(7)))
	}
}

// space returns the volume's space in threshold sets. A set in partial use counts as used.
func (b *blockDevice) space(ctx context.Context) logSpace {
	r, ok := b.backend.(backend.SpaceReporter)
	if !ok {
		return logSpace{}
	}
	used, available := r.Space(ctx)
	const set = 1 << thresholdSet
	return logSpace{
		HasUsed: used >= 0, Used: (uint64(max(used, 0)) + set - 1) / set,
		HasAvailable: available >= 0, Available: uint64(max(available, 0)) / set,
	}
}

// Log page codes.
const (
	logSupported    = 0x00
	logProvisioning = 0x0C
	logTemperature  = 0x0D
	logExceptions   = 0x2F
	logAllSubpages  = 0xFF
)

var logPageCodes = [...]byte{logSupported, logProvisioning, logTemperature, logExceptions}

// logSpace is the space of a thinly provisioned volume, in threshold sets. The page omits unknown values.
type logSpace struct {
	// Used is allocated to the volume. Available is the free space of the pool that it shares with other volumes.
	Used, Available       uint64
	HasUsed, HasAvailable bool
}

// temperatureUnknown is the value of an unknown temperature.
const temperatureUnknown = 0xFF

// Parameter codes of the Logical Block Provisioning page (SBC-4 6.4.5).
const (
	logParameterAvailable = 0x0001
	logParameterUsed      = 0x0002
)

// Values of SCOPE.
const (
	scopeDedicated = 0x01
	scopeShared    = 0x02
)

// logFault identifies the invalid field of a LOG SENSE CDB.
type logFault int

const (
	logOK         logFault = iota
	logBadPage             // PAGE CODE
	logBadSubpage          // SUBPAGE CODE
	logBadPointer          // PARAMETER POINTER is beyond the last parameter
)

// appendLogPage appends a log page (SPC-4 7.3, SBC-4 6.4) with its parameters from pointer on.
//
//	page       DS(7)=1 SPF(6) CODE | SUBPAGE | LENGTH(2) | parameters
//	parameter  CODE(2) | CONTROL=03h: a binary list, never saved | LENGTH | value
//
//	00     supported pages             00/FF  supported pages and subpages
//	0C     logical block provisioning  0D     temperature
//	2F     informational exceptions    nn/FF  the subpages of page nn
//
// A parameter of page 0C is a RESOURCE COUNT(4) in threshold sets, then SCOPE: 1 dedicated to the logical unit, 2
// shared.
func appendLogPage(p []byte, code, subpage byte, pointer uint16, space logSpace) ([]byte, logFault) {
	if !isLogPage(code) {
		return p, logBadPage
	}
	if subpage != 0 && subpage != logAllSubpages {
		return p, logBadSubpage
	}
	start := len(p)
	p = append(p, 0x80|code, subpage, 0, 0)
	if subpage != 0 {
		p[start] |= 0x40
	}
	var last int
	switch {
	case subpage == logAllSubpages:
		p = appendLogSubpages(p, code)
	case code == logSupported:
		p = append(p, logPageCodes[:]...)
	default:
		p, last = appendLogParameters(p, code, pointer, space)
	}
	if int(pointer) > last {
		return p[:start], logBadPointer
	}
	binary.BigEndian.PutUint16(p[start+2:], uint16(len(p)-start-4))
	return p, logOK
}

func isLogPage(code byte) bool { return slices.Contains(logPageCodes[:], code) }

// appendLogSubpages lists (page, subpage) for one page, or for all pages if code is logSupported. FFh is a subpage of
// every page.
func appendLogSubpages(p []byte, code byte) []byte {
	for _, c := range logPageCodes {
		if code == logSupported || code == c {
			p = append(p, c, 0, c, logAllSubpages)
		}
	}
	return p
}

// appendLogParameters appends the parameters whose code is at least pointer, and returns the highest existing code.
func appendLogParameters(p []byte, code byte, pointer uint16, space logSpace) (out []byte, last int) {
	add := func(number uint16, value ...byte) {
		last = int(number)
		if number >= pointer {
			p = binary.BigEndian.AppendUint16(p, number)
			p = append(p, 0x03, byte(len(value)))
			p = append(p, value...)
		}
	}
	switch code {
	case logProvisioning:
		if space.HasAvailable {
			add(logParameterAvailable, resourceCount(space.Available, scopeShared)...)
		}
		if space.HasUsed {
			add(logParameterUsed, resourceCount(space.Used, scopeDedicated)...)
		}
	case logTemperature:
		add(0, 0, temperatureUnknown)
		add(1, 0, temperatureUnknown)
	case logExceptions:
		add(0, 0, 0, temperatureUnknown, 0) // no informational exception; no temperature
	}
	return p, last
}

// resourceCount is the value of a parameter of the Logical Block Provisioning page.
func resourceCount(n uint64, scope byte) []byte {
	p := binary.BigEndian.AppendUint32(nil, uint32(min(n, math.MaxUint32)))
	return append(p, scope, 0, 0, 0)
}
