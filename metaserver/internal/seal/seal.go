// Package seal encrypts the secrets that are stored in etcd: CHAP secrets, the keys of certificate authorities, and
// password hashes. A secret is sealed for one place, such as an entry of a target's access list, and cannot be opened
// anywhere else.
package seal

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"

	"github.com/ashlar-storage/ashlar/internal/advice"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// minSize and maxSize bound a CHAP secret, in bytes. RFC 7143 section 12.1.3 requires 96 bits. Windows accepts only 12
// to 16 bytes, so a longer secret would lock out Windows hosts that are added later. An administrator has to request a
// longer one explicitly, up to longSize.
const minSize, maxSize, longSize = 12, 16, 255

// Check validates the length of a CHAP secret. An empty secret means none, and is valid.
func Check(secret string, long bool) error {
	switch n := len(secret); {
	case n == 0:
	case long && n > longSize:
		return apierr.New(apierr.Invalid, "a long CHAP secret must have at most %d bytes, but this one has %d", longSize, n)
	case n < minSize || n > maxSize && !long:
		return apierr.New(apierr.Invalid, "a CHAP secret must have %d to %d bytes (fewer are too weak without IPsec, and Windows accepts no more; "+
			"%s permits up to %d), but this one has %d", minSize, maxSize, advice.LongSecrets.Say("--long-secrets"), longSize, n)
	}
	return nil
}

// Which selects one of the secrets of an access list entry.
type Which string

// The secrets of an entry.
const (
	Chap    Which = "chap"
	ChapOld Which = "chap-old"
	Mutual  Which = "mutual"
)

// Place returns the place of a CHAP secret, for Seal and Open.
func Place(target, initiator string, w Which) string {
	return target + "\x00" + initiator + "\x00" + string(w)
}

// version is the first byte of a sealed secret.
const version = 1

// hintSize is the number of bytes of the key's hash in a sealed secret. They distinguish a wrong key from corruption.
const hintSize = 4

// The errors of Open.
var (
	// ErrKey means that the secret was sealed with another key.
	ErrKey = errors.New("the secret was sealed with another key: give every metaserver the same seal-key-file")
	// errDamaged means that the secret is corrupt or was sealed for another place.
	errDamaged = errors.New("the sealed secret is damaged")
)

// Sealer encrypts secrets for the store. A sealed secret is
//
//	version:1 (1)  hint:4 (of SHA-256 of the key)  nonce:12  AES-256-GCM(secret) with its tag:16
//
// The tag also covers the secret's place, so a sealed secret cannot be moved to another entry.
type Sealer struct {
	key  []byte
	aead cipher.AEAD
	hint [hintSize]byte
}

// New returns a Sealer for the content of a key file: 32 bytes, or 64 hexadecimal digits with or without white space
// around them.
func New(file []byte) (*Sealer, error) {
	key, err := trust.ParseSealKey(file)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		return nil, err
	}
	s := &Sealer{key: key, aead: aead}
	sum := sha256.Sum256(key)
	copy(s.hint[:], sum[:])
	return s, nil
}

// AuthorityPlace returns the place of a certificate authority's key.
func AuthorityPlace(certificate []byte) string {
	sum := sha256.Sum256(certificate)
	return "authority\x00" + hex.EncodeToString(sum[:])
}

// PasswordPlace returns the place of a user's password hash.
func PasswordPlace(user string) string { return "password\x00" + user }

// Key returns a copy of the key, to pass to another metaserver.
func (s *Sealer) Key() []byte { return bytes.Clone(s.key) }

// Seal encrypts a secret for a place.
func (s *Sealer) Seal(secret, place string) []byte {
	out := append([]byte{version}, s.hint[:]...)
	nonce := make([]byte, s.aead.NonceSize())
	_, _ = rand.Read(nonce) // crypto/rand.Read never fails: it crashes the program instead
	out = append(out, nonce...)
	return s.aead.Seal(out, nonce, []byte(secret), []byte(place))
}

// Open decrypts a secret that Seal encrypted for the same place.
func (s *Sealer) Open(sealed []byte, place string) (string, error) {
	head := 1 + hintSize
	if len(sealed) < head+s.aead.NonceSize() || sealed[0] != version {
		return "", errDamaged
	}
	if !bytes.Equal(sealed[1:head], s.hint[:]) {
		return "", ErrKey
	}
	nonce, rest := sealed[head:head+s.aead.NonceSize()], sealed[head+s.aead.NonceSize():]
	secret, err := s.aead.Open(nil, nonce, rest, []byte(place))
	if err != nil {
		return "", errDamaged
	}
	return string(secret), nil
}
