package mode

import (
	"encoding/binary"

	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// Fault is an error in a list of pages.
type Fault struct {
	// Truncated is set if the list ends within a page. At and Bit are then undefined.
	Truncated bool
	// At is the offset of the invalid field in the list. Bit is its most significant bit, or -1 if it consists of whole
	// bytes.
	At, Bit int
}

// Select checks the pages of a MODE SELECT, all of list, and returns the requested settings. Each page must be
// known and have its exact length. Apart from the settings, its values must equal the current ones. A list with a
// Fault must have no effect.
func (u Unit) Select(list []byte) (reservation.Settings, *Fault) {
	next := u.Now
	for at := 0; at < len(list); {
		g, fault := find(list, at)
		if fault != nil {
			return 0, fault
		}
		var current, mask [pageMax]byte
		g.append(current[:0], u, Current)
		g.append(mask[:0], u, Changeable)
		given := list[at : at+g.length]
		for i := g.header(); i < g.length; i++ {
			if (given[i]^current[i])&^mask[i] != 0 {
				return 0, &Fault{At: at + i, Bit: -1}
			}
		}
		for _, s := range g.settings {
			next &^= s.what
			if given[s.at]&s.bit != 0 {
				next |= s.what
			}
		}
		at += g.length
	}
	return next, nil
}

func (g *page) header() int {
	if g.subpage != 0 {
		return 4
	}
	return 2
}

// find returns the page at list[at:], which must be complete.
func find(list []byte, at int) (*page, *Fault) {
	p := list[at:]
	short := p[0]&0x40 == 0
	if len(p) < 2 || !short && len(p) < 4 {
		return nil, &Fault{Truncated: true}
	}
	code := p[0] & 0x3F
	subpage := byte(0)
	length := int(p[1]) + 2
	where := 1
	if !short {
		subpage = p[1]
		length = int(binary.BigEndian.Uint16(p[2:])) + 4
		where = 2
	}
	for i := range pages {
		g := &pages[i]
		if g.code != code || g.subpage != subpage || short != (g.subpage == 0) {
			continue
		}
		switch {
		case length != g.length:
			return nil, &Fault{At: at + where, Bit: 7}
		case len(p) < length:
			return nil, &Fault{Truncated: true}
		}
		return g, nil
	}
	return nil, &Fault{At: at, Bit: 5}
}
