package selftest

import (
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
)

// URL identifies a logical unit.
type URL struct {
	Portal       string // host:port
	Target       string
	LUN          uint16
	User, Secret string // CHAP credentials, or empty
}

// portDefault is the default iSCSI port.
const portDefault = "3260"

// errURL means that a URL is malformed.
var errURL = errors.New("expected iscsi://[USER[%SECRET]@]HOST[:PORT]/TARGET/LUN")

// ParseURL parses an iSCSI URL as used by libiscsi and QEMU. An IPv6 address must be in brackets.
func ParseURL(s string) (URL, error) {
	rest, ok := strings.CutPrefix(s, "iscsi://")
	if !ok {
		return URL{}, fmt.Errorf("%q: %w", s, errURL)
	}
	parts := strings.Split(rest, "/")
	if len(parts) != 3 || parts[0] == "" || parts[1] == "" {
		return URL{}, fmt.Errorf("%q: %w", s, errURL)
	}
	u := URL{Target: parts[1]}
	lun, err := strconv.ParseUint(parts[2], 10, 14)
	if err != nil {
		return URL{}, fmt.Errorf("%q: LUN %q is not 0..16383: %w", s, parts[2], errURL)
	}
	u.LUN = uint16(lun)
	host := parts[0]
	if who, at, ok := strings.CutLast(host, "@"); ok {
		host = at
		u.User, u.Secret, _ = strings.Cut(who, "%")
	}
	if _, _, err := net.SplitHostPort(host); err != nil {
		host = net.JoinHostPort(strings.Trim(host, "[]"), portDefault)
	}
	u.Portal = host
	return u, nil
}

// errRange means that a range is malformed.
var errRange = errors.New("expected FIRST-LAST (two logical block addresses) or all")

// AllBlocks is the range of the whole logical unit.
var AllBlocks = Range{Count: 1<<64 - 1}

// ParseRange parses "FIRST-LAST", "all" or "".
func ParseRange(s string) (Range, error) {
	switch s {
	case "":
		return Range{}, nil
	case "all":
		return AllBlocks, nil
	}
	a, b, ok := strings.Cut(s, "-")
	first, err1 := strconv.ParseUint(a, 10, 64)
	last, err2 := strconv.ParseUint(b, 10, 64)
	if !ok || err1 != nil || err2 != nil || last < first {
		return Range{}, fmt.Errorf("%q: %w", s, errRange)
	}
	return Range{First: first, Count: last - first + 1}, nil
}
