package names

import (
	"crypto/rand"
	"encoding/hex"
	"regexp"
	"strings"
	"sync"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

// derivedPrefix begins an iSCSI name that is derived from a short name.
// This is hidden state: see metaserver/DESIGN.md.
const derivedPrefix = "iqn.2026-11.dev.ashlar:g."

var (
	// shortForm has no dot, so no iSCSI name matches it, not even a mistyped one.
	shortForm    = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[a-z0-9][a-z0-9\-]{0,62}$`) })
	readableForm = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[a-z0-9][a-z0-9._\-]{0,62}$`) })
	suffixForm   = regexp.MustCompile(`^[0-9a-f]{8}$`)
)

// IsShort reports whether a name is a target's short name, in any case.
func IsShort(name string) bool { return shortForm().MatchString(strings.ToLower(name)) }

// TargetOrShort is like Target, but also accepts a short name.
func TargetOrShort(name string) (string, error) {
	switch {
	case IsShort(name):
		return strings.ToLower(name), nil
	case name == "" || len(name) > iscsiname.Max || hasISCSIType(name):
		return Target(name)
	}
	return "", apierr.New(apierr.Invalid, "%q is not an iSCSI name like iqn.2026-11.com.example:name, and not a short name of up to 63 "+
		"letters, digits and hyphens", name)
}

// Derive returns a new iSCSI name for a short name. It has a random suffix, because a host takes two targets with one name
// for the same, even if one was deleted or belongs to another cluster.
func Derive(short string) string {
	var suffix [4]byte
	_, _ = rand.Read(suffix[:]) // crypto/rand.Read never fails: it crashes the process instead
	return derivedPrefix + short + "." + hex.EncodeToString(suffix[:])
}

// Short returns the short name from which any cluster has derived an iSCSI name, or "".
func Short(iqn string) string {
	rest, derived := strings.CutPrefix(iqn, derivedPrefix)
	short, suffix, _ := strings.Cut(rest, ".")
	if !derived || !shortForm().MatchString(short) || !suffixForm.MatchString(suffix) {
		return ""
	}
	return short
}

// IsHost reports whether a name is a readable host name, in any case. No iSCSI name is one.
func IsHost(name string) bool {
	return readableForm().MatchString(strings.ToLower(name)) && !hasISCSIType(name)
}

// Host checks the readable name of a host and folds it to lower case.
func Host(name string) (string, error) {
	if !IsHost(name) {
		return "", apierr.New(apierr.Invalid, "%.80q is not a valid host name: use up to 63 letters, digits, '.', '_' and '-', as in "+
			"esx01=iqn.1998-01.com.vmware:esx01", name)
	}
	return strings.ToLower(name), nil
}

// hasISCSIType reports whether a name begins like an iSCSI name.
func hasISCSIType(name string) bool {
	kind, _, dotted := strings.Cut(strings.ToLower(name), ".")
	return dotted && (kind == "iqn" || kind == "eui" || kind == "naa")
}
