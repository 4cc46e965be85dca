package recoverykey

import (
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"regexp"
	"strings"
)

// DiskKeySize is the size of a disk key, in bytes.
const DiskKeySize = 32

var uuidPattern = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

// NewDiskKey returns a random disk key.
func NewDiskKey() []byte {
	key := make([]byte, DiskKeySize)
	_, _ = rand.Read(key) // it never fails
	return key
}

// DiskPassphrase returns the passphrase of the disk with a LUKS UUID, as 64 hexadecimal digits. The derivation
// can never change, because the disks depend on it.
func DiskPassphrase(key []byte, uuid string) string {
	derived, err := hkdf.Key(sha256.New, key, nil, "ashlar disk "+uuid, DiskKeySize)
	if err != nil {
		panic(err) // only for sizes other than DiskKeySize
	}
	return hex.EncodeToString(derived)
}

// ValidDiskUUID reports whether text is a UUID as cryptsetup prints it.
func ValidDiskUUID(text string) bool { return uuidPattern.MatchString(text) }

// OpensDisk reports whether a device is a mapping that ashlar has opened with such a passphrase.
func OpensDisk(device string) bool {
	uuid, ours := strings.CutPrefix(device, "/dev/mapper/ashlar-")
	return ours && ValidDiskUUID(uuid)
}
