// Package sanurl parses the address of another SAN, of one of its targets, or of one LUN:
//
//	iscsi://HOST[:PORT][/IQN[/LUN]]
//
// A URL never has credentials, so it may be stored, logged and shown. No error quotes the input, which might have some.
package sanurl

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

// Scheme begins every URL.
const Scheme = "iscsi://"

// LUNMax is the highest LUN number: that of flat addressing.
const LUNMax = 16383

const (
	portDefault = 3260
	hostMax     = 253
)

// ErrCredentials is the error for a URL with a user name or a secret.
var ErrCredentials = errors.New("the URL must not contain a user name or a secret")

// URL is a parsed URL.
type URL struct {
	// Portal is HOST:PORT, in lower case.
	Portal string
	// Target is empty for the whole SAN. It keeps its case, because some SANs have capitals in their names and compare bytes.
	Target string
	// LUN is valid if HasLUN is set.
	LUN    uint16
	HasLUN bool
}

// Parse parses a URL. It ignores spaces around it, and a slash at its end.
func Parse(s string) (URL, error) {
	s = strings.TrimSpace(s)
	if len(s) < len(Scheme) || !strings.EqualFold(s[:len(Scheme)], Scheme) {
		return URL{}, errors.New("the URL must have the form iscsi://HOST[:PORT][/IQN[/LUN]]")
	}
	// libiscsi takes credentials before the host and as a query.
	if strings.ContainsAny(s, "@?") {
		return URL{}, ErrCredentials
	}
	parts := strings.Split(strings.TrimSuffix(s[len(Scheme):], "/"), "/")
	if len(parts) > 3 {
		return URL{}, errors.New("the URL must end after the LUN: iscsi://HOST[:PORT]/IQN/LUN")
	}
	portal, err := ParsePortal(parts[0])
	if err != nil {
		return URL{}, err
	}
	u := URL{Portal: portal}
	if len(parts) > 1 {
		if u.Target = parts[1]; !ValidTarget(u.Target) {
			return URL{}, errors.New("the URL must have the name of a target after the host, such as iqn.2001-04.com.example:storage")
		}
	}
	if len(parts) > 2 {
		n, err := strconv.ParseUint(parts[2], 10, 16)
		if err != nil || n > LUNMax {
			return URL{}, fmt.Errorf("the LUN in the URL must be a number from 0 to %d", LUNMax)
		}
		u = u.WithLUN(uint16(n))
	}
	return u, nil
}

// ValidTarget reports whether a URL can have name as its target. SANs accept names that break the rules for iSCSI names, so
// it only refuses a number, which is a misplaced LUN, and what would break a URL or a command line.
func ValidTarget(name string) bool {
	return strings.Trim(name, "0123456789") != "" && len(name) <= iscsiname.Max && utf8.ValidString(name) &&
		!strings.ContainsFunc(name, func(r rune) bool {
			return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune(".-:_+", r)
		})
}

// ParsePortal returns HOST[:PORT] as in URL.Portal. An IPv6 address needs brackets if a port follows.
func ParsePortal(s string) (string, error) {
	host, port := s, uint64(portDefault)
	if h, p, err := net.SplitHostPort(s); err == nil {
		host = h
		if port, err = strconv.ParseUint(p, 10, 16); err != nil || port == 0 {
			return "", errors.New("the port of the SAN must be a number from 1 to 65535")
		}
	} else if strings.HasPrefix(s, "[") && strings.HasSuffix(s, "]") {
		host = s[1 : len(s)-1]
	}
	host = strings.ToLower(host)
	if ip, err := netip.ParseAddr(host); err == nil && ip.Zone() == "" {
		host = ip.Unmap().String()
	} else if host == "" || len(host) > hostMax || strings.Trim(host, "abcdefghijklmnopqrstuvwxyz0123456789.-_") != "" {
		return "", errors.New("the address of the SAN must be HOST or HOST:PORT, with a host name or an IP address")
	}
	return net.JoinHostPort(host, strconv.FormatUint(port, 10)), nil
}

// WithLUN returns the URL of a LUN of u's target.
func (u URL) WithLUN(n uint16) URL {
	u.LUN, u.HasLUN = n, true
	return u
}

// String returns the normal form, which always has the port.
func (u URL) String() string {
	s := Scheme + u.Portal
	if u.Target != "" {
		s += "/" + u.Target
	}
	if u.HasLUN {
		s += "/" + strconv.Itoa(int(u.LUN))
	}
	return s
}

// Contains reports whether other is u, or a target or LUN below it. A SAN has several addresses, so only the identities show
// that two LUNs differ.
func (u URL) Contains(other URL) bool {
	return u.Portal == other.Portal && (u.Target == "" || strings.EqualFold(u.Target, other.Target)) &&
		(!u.HasLUN || other.HasLUN && u.LUN == other.LUN)
}
