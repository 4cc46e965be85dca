package repository

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"

	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

const (
	keyPrefix    = "ashlar-key-1"
	keyCheckSize = 4
	keyComment   = `# This is the encryption key of an Ashlar backup repository.
# Without it, the backups cannot be restored. Keep a copy outside the cluster, and keep it secret.
`
)

// Key is the encryption key of a repository.
type Key [32]byte

// NewKey returns a random key.
func NewKey() Key { return Key(random(len(Key{}))) }

// KeyFromBytes converts the 32 bytes of a key.
func KeyFromBytes(b []byte) (Key, error) {
	if len(b) != len(Key{}) {
		return Key{}, fmt.Errorf("%w: a key has %d bytes, not %d", ErrWrongKey, len(Key{}), len(b))
	}
	return Key(b), nil
}

// Format keeps the key out of logs and errors.
func (Key) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "(secret key)") }

// FileText returns the content of a key file.
func (k Key) FileText() []byte {
	sum := sha256.Sum256(k[:])
	text := []byte(keyComment + keyPrefix)
	for group := range slices.Chunk(append(k[:], sum[:keyCheckSize]...), 4) {
		text = hex.AppendEncode(append(text, '-'), group)
	}
	return append(text, '\n')
}

// ParseKey reads the content of a key file. It accepts what editors, mail and typing do to such a file: other line
// endings and encodings, capital letters, spaces, and a wrapped line. Its errors do not quote the text.
func ParseKey(text []byte) (Key, error) {
	var compact strings.Builder
	for line := range strings.FieldsFuncSeq(string(format.ToUTF8(text)), func(r rune) bool { return r == '\n' || r == '\r' }) {
		line, _, _ = strings.Cut(line, "#")
		for _, r := range line {
			if !unicode.IsSpace(r) && !unicode.In(r, unicode.Pd, unicode.Cf, unicode.Cc) {
				compact.WriteRune(unicode.ToLower(r))
			}
		}
	}
	prefix := strings.ReplaceAll(keyPrefix, "-", "")
	digits, ok := strings.CutPrefix(compact.String(), prefix)
	if !ok {
		return Key{}, fmt.Errorf("not a repository key: the first line that is not a comment must start with %s", keyPrefix)
	}
	if strings.Contains(digits, prefix) {
		return Key{}, errors.New("there is more than one key: keep only the one for this repository")
	}
	raw, err := hex.DecodeString(digits)
	if err != nil || len(raw) != len(Key{})+keyCheckSize {
		return Key{}, fmt.Errorf("the key is incomplete or mistyped: %s must be followed by 9 groups of 8 characters (0-9, a-f)", keyPrefix)
	}
	key := Key(raw)
	if sum := sha256.Sum256(key[:]); !bytes.Equal(sum[:keyCheckSize], raw[len(key):]) {
		return Key{}, errors.New("the key is mistyped: its checksum does not match; compare it with the original")
	}
	return key, nil
}

// WriteKeyFile durably writes a key file that only its owner can read. It fails with fs.ErrExist if the file exists.
func WriteKeyFile(path string, key Key) error {
	if err := atomicfile.Create(path, key.FileText()); err != nil {
		return fmt.Errorf("write the key file: %w", err)
	}
	return nil
}

func random(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b) // never fails
	return b
}
