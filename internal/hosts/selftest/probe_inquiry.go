package selftest

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

// Inquiry reads standard data, or a page of vital product data.
func (p *Probe) Inquiry(h *wire.Host, page int, n int) ([]byte, error) {
	cdb := []byte{0x12, 0, 0, byte(n >> 8), byte(n), 0}
	if page >= 0 {
		cdb[1], cdb[2] = 1, byte(page)
	}
	return dataOf(h, cdb, n)
}

// VPD reads a page and checks its header.
func (p *Probe) VPD(page byte) ([]byte, error) { return p.VPDOf(p.Host, page) }

// VPDOf is VPD for another session.
func (p *Probe) VPDOf(h *wire.Host, page byte) ([]byte, error) {
	b, err := p.Inquiry(h, int(page), 4096)
	switch {
	case err != nil:
		return nil, fmt.Errorf("page %02Xh: %w", page, err)
	case len(b) < 4 || b[1] != page || len(b) != 4+int(binary.BigEndian.Uint16(b[2:])):
		return nil, fmt.Errorf("page %02Xh: %d bytes with an inconsistent header", page, len(b))
	}
	return b, nil
}

// Designator is a designator of page 83h.
type Designator struct {
	Association, Kind, CodeSet byte
	ID                         []byte
}

// Designators reads page 83h over a session.
func (p *Probe) Designators(h *wire.Host) ([]Designator, error) {
	b, err := p.VPDOf(h, 0x83)
	if err != nil {
		return nil, err
	}
	var out []Designator
	for d := b[4:]; len(d) > 0; d = d[4+int(d[3]):] {
		if len(d) < 4 || len(d) < 4+int(d[3]) {
			return nil, errors.New("page 83h: a designator is truncated")
		}
		out = append(out, Designator{d[1] >> 4 & 3, d[1] & 15, d[0] & 15, d[4 : 4+int(d[3])]})
	}
	return out, nil
}

// BestDesignator returns the logical unit's designator that hosts prefer: NAA, then EUI-64, then name string.
func BestDesignator(ds []Designator) (string, error) {
	for _, kind := range []byte{3, 2, 8} {
		for _, d := range ds {
			if d.Association != 0 || d.Kind != kind {
				continue
			}
			if kind != 8 && d.CodeSet != 1 {
				return "", fmt.Errorf("the designator of type %d has code set %d, not binary", kind, d.CodeSet)
			}
			switch kind {
			case 3:
				if len(d.ID) != 8 && len(d.ID) != 16 {
					return "", fmt.Errorf("a NAA designator of %d bytes", len(d.ID))
				}
				return "naa." + hex.EncodeToString(d.ID), nil
			case 2:
				return "eui." + hex.EncodeToString(d.ID), nil
			}
			return string(bytes.TrimRight(d.ID, "\x00")), nil
		}
	}
	return "", fmt.Errorf("none of type 2, 3 or 8 among %d designators", len(ds))
}
