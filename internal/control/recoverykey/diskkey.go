package recoverykey

import (
	"bytes"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"regexp"
	"slices"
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

// DiskKeys are the disk keys of a cluster: the current one, and then those that were replaced. It is nil if there is none,
// and is never changed in place.
type DiskKeys [][]byte

// SplitDiskKeys is the inverse of DiskKeys.Bytes.
func SplitDiskKeys(b []byte) DiskKeys { return slices.Collect(slices.Chunk(b, DiskKeySize)) }

// Bytes returns the keys one after the other.
func (k DiskKeys) Bytes() []byte { return slices.Concat(k...) }

// Earlier returns the keys that were replaced.
func (k DiskKeys) Earlier() DiskKeys { return k[min(len(k), 1):] }

// Has reports whether a key is one of k.
func (k DiskKeys) Has(key []byte) bool {
	return slices.ContainsFunc(k, func(own []byte) bool { return bytes.Equal(own, key) })
}

// Equal reports whether both have the same keys in the same order.
func (k DiskKeys) Equal(other DiskKeys) bool { return slices.EqualFunc(k, other, bytes.Equal) }

// Merge returns the keys of both. The current key is that of k, unless other has replaced it.
func (k DiskKeys) Merge(other DiskKeys) (all DiskKeys) {
	if k != nil && other.Earlier().Has(k[0]) {
		k, other = other, k
	}
	for _, key := range slices.Concat(k, other) {
		if !all.Has(key) {
			all = append(all, key)
		}
	}
	return all
}

// ID identifies the keys. No key can be derived from it.
func (k DiskKeys) ID() string { return idOf(k.Bytes()) }

// PassphraseID identifies a passphrase, which cannot be derived from it.
func PassphraseID(passphrase string) string { return idOf([]byte(passphrase)) }

func idOf(secret []byte) string {
	sum := sha256.Sum256(secret)
	return hex.EncodeToString(sum[:8])
}

// Passphrases returns the passphrase that each key gives the disk with a LUKS UUID.
func (k DiskKeys) Passphrases(uuid string) (all []string) {
	for _, key := range k {
		all = append(all, DiskPassphrase(key, uuid))
	}
	return all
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
