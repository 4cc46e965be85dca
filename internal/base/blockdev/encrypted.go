package blockdev

import (
	"slices"
	"strings"
)

// stackMax bounds the layers of devices that are searched for encryption.
const stackMax = 16

// cryptKinds begin the UUIDs that cryptsetup gives its encrypting mappings. Those of dm-verity and dm-integrity begin with
// CRYPT too.
var cryptKinds = []string{"CRYPT-LUKS1-", "CRYPT-LUKS2-", "CRYPT-PLAIN-"}

// encrypted reports whether every path down from a device passes through dm-crypt within some layers.
func (s System) encrypted(d Device, layers int) bool {
	uuid := attribute(s.path("sys/class/block", d.Name), "dm/uuid")
	if slices.ContainsFunc(cryptKinds, func(kind string) bool { return strings.HasPrefix(uuid, kind) }) {
		return true
	}
	if layers == 0 || len(d.lower()) == 0 {
		return false
	}
	for _, name := range d.lower() {
		next, err := s.Device(name)
		if err != nil || !s.encrypted(next, layers-1) {
			return false
		}
	}
	return true
}
