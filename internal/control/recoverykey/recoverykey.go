// Package recoverykey reads and writes the recovery key file, which has the keys that a cluster's data disks lack:
//
//	ashlar recovery key, version 1
//	# a comment
//	check: 8 hexadecimal digits, the start of the SHA-256 of the lines below it
//	cluster: 32 hexadecimal digits
//	disk-key: 64 hexadecimal digits, if the cluster encrypts disks
//	earlier-disk-key: 64 hexadecimal digits, once for each key that was replaced
//	earlier-seal-key: 64 hexadecimal digits, once for each key that was replaced
//	seal-key: 64 hexadecimal digits
//
// The lines check and earlier-disk-key are optional, because old files lack them. Parse refuses a name that it does
// not know, because the line may be a mistyped one with a key.
//
// The package also derives the passphrases of encrypted disks from the disk key, and seals the keys of repositories.
package recoverykey

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	title   = "ashlar recovery key, version "
	version = 1
	// checkSize is the number of bytes in the check line.
	checkSize = 4
	// SizeMax is the size of the largest file, in bytes.
	SizeMax = 64 << 10
)

// names are the names of the lines.
var names = []string{"check", "cluster", "disk-key", "earlier-disk-key", "earlier-seal-key", "seal-key"}

// Key is the content of a recovery key file.
type Key struct {
	// Cluster is the cluster's id. It is zero for a bare seal key.
	Cluster [16]byte
	// Seal encrypts the secrets in the metadata.
	Seal []byte
	// Earlier are the seal keys that were replaced, oldest first. They open earlier metadata backups.
	Earlier [][]byte
	// Disk opens the encrypted disks. It is nil if the file has no such key.
	Disk DiskKeys
	// Checked means that Parse has found a check line, so no key is mistyped.
	Checked bool
}

// lines returns the lines that the check covers. The seal key comes last, so that Parse refuses a truncated file.
func (k Key) lines() string {
	text := fmt.Sprintf("cluster: %x\n", k.Cluster)
	if k.Disk != nil {
		text += fmt.Sprintf("disk-key: %x\n", k.Disk[0])
	}
	for _, earlier := range k.Disk.Earlier() {
		text += fmt.Sprintf("earlier-disk-key: %x\n", earlier)
	}
	for _, earlier := range k.Earlier {
		text += fmt.Sprintf("earlier-seal-key: %x\n", earlier)
	}
	return text + fmt.Sprintf("seal-key: %x\n", k.Seal)
}

// Sum identifies the cluster and all keys. No key can be derived from it.
func (k Key) Sum() []byte {
	sum := sha256.Sum256([]byte(k.lines()))
	return sum[:]
}

// Text returns the content of the file.
func (k Key) Text() string {
	return fmt.Sprintf(`%s%d
# Keep this file outside the cluster, and keep it secret.
# If all system disks are lost: ashlar recover --recovery-key-file FILE
check: %x
%s`, title, version, k.Sum()[:checkSize], k.lines())
}

// ErrNotAKey is the error of Parse for a file of another kind.
var ErrNotAKey = errors.New("it is neither a recovery key file nor a seal key")

// Parse reads a recovery key file, or a file with only a seal key. Its errors never quote the content.
func Parse(file []byte) (Key, error) {
	if len(file) == trust.SealKeySize && !bytes.Contains(file, []byte(title)) {
		return Key{Seal: file}, nil
	}
	text, err := format.DecodeText(file)
	if err != nil || len(file) > SizeMax {
		return Key{}, ErrNotAKey
	}
	if seal, err := hex.DecodeString(strings.TrimSpace(text)); err == nil && len(seal) == trust.SealKeySize {
		return Key{Seal: seal}, nil
	}
	values, err := readLines(text)
	if err != nil {
		return Key{}, err
	}
	key, err := decodeKeys(values)
	if err != nil || len(values["check"]) == 0 && len(key.Disk) <= 1 {
		return key, err
	}
	check := make([]byte, checkSize)
	if err := decode(check, values, "check"); err != nil {
		return Key{}, err
	}
	if !bytes.HasPrefix(key.Sum(), check) {
		return Key{}, errors.New(`its line "check" does not match the others, so a digit is wrong or a line is missing: compare it with the original`)
	}
	key.Checked = true
	return key, nil
}

// readLines checks the title of a file, and returns the values of the other lines by name. Case does not matter.
func readLines(text string) (map[string][]string, error) {
	text = strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(strings.ToLower(text))
	values := map[string][]string{}
	titled := false
	for i, line := range strings.Split(text, "\n") {
		line = strings.Join(strings.Fields(line), " ")
		name, value, _ := strings.Cut(line, ":")
		name = strings.TrimSpace(name)
		switch {
		case line == "" || line[0] == '#':
		case !titled:
			if err := checkTitle(line); err != nil {
				return nil, err
			}
			titled = true
		case slices.Contains(names, name):
			values[name] = append(values[name], strings.TrimSpace(value))
		default:
			return nil, fmt.Errorf("its line %d does not begin with a known name and a colon: correct it, or put # before a comment. "+
				"If a later release wrote the file, install that release", i+1)
		}
	}
	if !titled {
		return nil, ErrNotAKey
	}
	return values, nil
}

func checkTitle(line string) error {
	number, titled := strings.CutPrefix(line, title)
	found, err := strconv.Atoi(number)
	switch {
	case !titled || err != nil:
		return ErrNotAKey
	case found != version:
		return fmt.Errorf("it has version %d, and this release reads version %d: install the release that wrote it, or a newer one", found, version)
	}
	return nil
}

func decodeKeys(values map[string][]string) (key Key, err error) {
	key.Seal = make([]byte, trust.SealKeySize)
	if err := decode(key.Cluster[:], values, "cluster"); err != nil {
		return Key{}, err
	}
	if err := decode(key.Seal, values, "seal-key"); err != nil {
		return Key{}, err
	}
	key.Earlier, err = decodeAll(trust.SealKeySize, values, "earlier-seal-key")
	if err != nil {
		return Key{}, err
	}
	earlier, err := decodeAll(DiskKeySize, values, "earlier-disk-key")
	if err != nil {
		return Key{}, err
	}
	if len(values["disk-key"]) == 0 && earlier == nil {
		return key, nil
	}
	key.Disk = append(DiskKeys{make([]byte, DiskKeySize)}, earlier...)
	if err := decode(key.Disk[0], values, "disk-key"); err != nil {
		return Key{}, err
	}
	return key, nil
}

// decodeAll returns the keys in all lines with a name.
func decodeAll(size int, values map[string][]string, name string) (keys [][]byte, err error) {
	for _, value := range values[name] {
		key := make([]byte, size)
		if err := decodeValue(key, value, name); err != nil {
			return nil, err
		}
		keys = append(keys, key)
	}
	return keys, nil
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
