// Package diskkey derives the passphrases of a cluster's encrypted disks from its disk key. The derivation can never
// change, because the disks depend on it.
package diskkey

import (
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"regexp"
	"strings"
)

// Size is the size of a disk key, in bytes.
const Size = 32

var uuidPattern = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

// New returns a random disk key.
func New() []byte {
	key := make([]byte, Size)
	_, _ = rand.Read(key) // it never fails
	return key
}

// Passphrase returns the passphrase of the disk with a LUKS UUID, as 64 hexadecimal digits.
func Passphrase(key []byte, uuid string) string {
	derived, err := hkdf.Key(sha256.New, key, nil, "ashlar disk "+uuid, Size)
	if err != nil {
		panic(err) // only for sizes other than Size
	}
	return hex.EncodeToString(derived)
}

// ValidUUID reports whether text is a UUID as cryptsetup prints it.
func ValidUUID(text string) bool { return uuidPattern.MatchString(text) }

// Opens reports whether a device is a mapping that ashlar has opened with such a passphrase.
func Opens(device string) bool {
	uuid, ours := strings.CutPrefix(device, "/dev/mapper/ashlar-")
	return ours && ValidUUID(uuid)
}
