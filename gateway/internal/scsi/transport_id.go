package scsi

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/ashlar-storage/ashlar/storage/reservation"
)

const (
	// protocolISCSI is the PROTOCOL IDENTIFIER of iSCSI (SPC-4 7.6.1).
	protocolISCSI = 5
	// formatPort is FORMAT CODE 01b in its place.
	formatPort = 0x40
	// transportHeader is the length of the fields before the name, additionalMin the least ADDITIONAL LENGTH.
	transportHeader, additionalMin = 4, 20
	// iscsiNameMax is the longest iSCSI name, in bytes (RFC 7143 section 4.2.7.2).
	iscsiNameMax = 223
	// isidMark separates the name and the ISID of a port.
	isidMark = ",i,0x"
	// additionalMax is the longest ADDITIONAL LENGTH: a port's name with its zero, padded.
	additionalMax = (iscsiNameMax + len(isidMark) + 12 + 1 + 3) &^ 3
)

// appendTransportID appends the iSCSI TransportID (SPC-4 7.6.4.6) of n's initiator port, or of its initiator device if
// n matches any port. It is padded with zeroes to a multiple of 4 and at least 24 bytes:
//
//	0  FORMAT(7..6) PROTOCOL IDENTIFIER(3..0) = 5 | 1 reserved | 2 ADDITIONAL LENGTH(2) | 4 name 00 …
//
// name is that of an initiator device (format 00b) or of a port: "NAME,i,0x" and 12 hexadecimal digits (format 01b).
func appendTransportID(p []byte, n reservation.Nexus) []byte {
	start := len(p)
	format := byte(formatPort)
	if n.AnyISID {
		format = 0
	}
	p = append(p, format|protocolISCSI, 0, 0, 0)
	p = append(p, n.Initiator...)
	if !n.AnyISID {
		p = append(p, isidMark...)
		p = hex.AppendEncode(p, n.ISID[:])
	}
	p = append(p, 0)
	for len(p)-start < transportHeader+additionalMin || (len(p)-start)%4 != 0 {
		p = append(p, 0)
	}
	binary.BigEndian.PutUint16(p[start+2:], uint16(len(p)-start-transportHeader))
	return p
}

// parseTransportID decodes the first TransportID of p, and returns its length; ok is false if it is not a valid one
// of iSCSI. The target port of n is not set.
func parseTransportID(p []byte) (n reservation.Nexus, length int, ok bool) {
	if len(p) < transportHeader+additionalMin {
		return n, 0, false
	}
	additional := int(binary.BigEndian.Uint16(p[2:]))
	length = transportHeader + additional
	if additional < additionalMin || additional > additionalMax || additional%4 != 0 || length > len(p) {
		return n, 0, false
	}
	text, pad, found := bytes.Cut(p[transportHeader:length], []byte{0})
	if !found || len(bytes.Trim(pad, "\x00")) != 0 || p[1] != 0 {
		return n, 0, false
	}
	name := string(text)
	switch p[0] {
	case protocolISCSI:
		n.AnyISID = true
	case formatPort | protocolISCSI:
		var isid string
		if name, isid, found = strings.Cut(name, isidMark); !found || len(isid) != 2*len(n.ISID) {
			return n, 0, false
		}
		if _, err := hex.Decode(n.ISID[:], []byte(isid)); err != nil {
			return n, 0, false
		}
	default:
		return n, 0, false
	}
	n.Initiator = strings.ToLower(name)
	return n, length, utf8.ValidString(name) && validISCSIName(n.Initiator)
}

// validISCSIName reports whether name can be an iSCSI name.
func validISCSIName(name string) bool {
	if len(name) > iscsiNameMax {
		return false
	}
	if strings.ContainsFunc(name, func(r rune) bool { return unicode.IsControl(r) || unicode.IsSpace(r) || r == ',' }) {
		return false
	}
	return strings.HasPrefix(name, "iqn.") || strings.HasPrefix(name, "eui.") || strings.HasPrefix(name, "naa.")
}
