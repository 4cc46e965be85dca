// Package recoverykey reads and writes the recovery key file, which has the keys that a cluster's data disks lack:
//
//	ashlar recovery key, version 1
//	# a comment
//	cluster: 32 hexadecimal digits
//	disk-key: 64 hexadecimal digits, if the cluster encrypts disks
//	earlier-seal-key: 64 hexadecimal digits, once for each key that was replaced
//	seal-key: 64 hexadecimal digits
//
// A later release adds keys as lines with new names, which Parse skips. It raises the version only if a recovery without
// those keys would do harm.
//
// The package also derives the passphrases of encrypted disks from the disk key.
package recoverykey

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	title   = "ashlar recovery key, version "
	version = 1
	// SizeMax is the size of the largest file, in bytes.
	SizeMax = 64 << 10
)

// Key is the content of a recovery key file.
type Key struct {
	// Cluster is the cluster's id. It is zero for a bare seal key.
	Cluster [16]byte
	// Seal encrypts the secrets in the metadata.
	Seal []byte
	// Earlier are the seal keys that were replaced, oldest first. They open earlier metadata backups.
	Earlier [][]byte
	// Disk opens the encrypted disks. It is nil if the file has no such key.
	Disk []byte
}

// Text returns the content of the file. The seal key comes last, so that Parse refuses a truncated file.
func (k Key) Text() string {
	optional := ""
	if k.Disk != nil {
		optional = fmt.Sprintf("disk-key: %x\n", k.Disk)
	}
	for _, earlier := range k.Earlier {
		optional += fmt.Sprintf("earlier-seal-key: %x\n", earlier)
	}
	return fmt.Sprintf(`%s%d
# Keep this file outside the cluster, and keep it secret.
# If all system disks are lost: ashlar recover --recovery-key-file FILE
cluster: %x
%sseal-key: %x
`, title, version, k.Cluster, optional, k.Seal)
}

// Parse reads a recovery key file, or a file with only a seal key. Its errors never quote the content.
func Parse(file []byte) (Key, error) {
	if seal, err := trust.ParseSealKey(file); err == nil && !bytes.Contains(file, []byte(title)) {
		return Key{Seal: seal}, nil
	}
	text := strings.TrimSpace(strings.TrimPrefix(string(file), "\uFEFF")) // some editors write a byte order mark
	first, rest, _ := strings.Cut(text, "\n")
	number, titled := strings.CutPrefix(strings.TrimSpace(first), title)
	found, err := strconv.Atoi(number)
	switch {
	case bytes.HasPrefix(file, []byte{0xff, 0xfe}), bytes.HasPrefix(file, []byte{0xfe, 0xff}):
		return Key{}, errors.New("it is in UTF-16: save it as UTF-8")
	case !titled || err != nil || len(file) > SizeMax:
		return Key{}, errors.New("it is neither a recovery key file nor a seal key")
	case found != version:
		return Key{}, fmt.Errorf("it has version %d, and this release reads version %d: install the release that wrote it, or a newer one", found, version)
	}
	values := map[string][]string{}
	for line := range strings.Lines(rest) {
		name, value, _ := strings.Cut(line, ":")
		name = strings.TrimSpace(name)
		values[name] = append(values[name], strings.TrimSpace(value))
	}
	key := Key{Seal: make([]byte, trust.SealKeySize)}
	if err := decode(key.Cluster[:], values, "cluster"); err != nil {
		return Key{}, err
	}
	if err := decode(key.Seal, values, "seal-key"); err != nil {
		return Key{}, err
	}
	if len(values["disk-key"]) > 0 {
		key.Disk = make([]byte, DiskKeySize)
		if err := decode(key.Disk, values, "disk-key"); err != nil {
			return Key{}, err
		}
	}
	for _, value := range values["earlier-seal-key"] {
		earlier := make([]byte, trust.SealKeySize)
		if err := decodeValue(earlier, value, "earlier-seal-key"); err != nil {
			return Key{}, err
		}
		key.Earlier = append(key.Earlier, earlier)
	}
	return key, nil
}

// decode fills to from the only line with a name.
func decode(to []byte, values map[string][]string, name string) error {
	if len(values[name]) != 1 {
		return fmt.Errorf("it needs one line %q, and has %d: use an unchanged copy", name, len(values[name]))
	}
	return decodeValue(to, values[name][0], name)
}

func decodeValue(to []byte, text, name string) error {
	value, err := hex.DecodeString(text)
	if err != nil || len(value) != len(to) {
		return fmt.Errorf("its line %q needs %d hexadecimal digits: use an unchanged copy", name, hex.EncodedLen(len(to)))
	}
	copy(to, value)
	return nil
}
