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

	"github.com/ashlar-storage/ashlar/internal/base/action"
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
			"%s permits up to %d), but this one has %d", minSize, maxSize, action.LongSecrets.Say("--long-secrets"), longSize, n)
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
//
// A Sealer seals with one key, and may open with others too. It is immutable.
type Sealer struct {
	// keys begins with the one that seals.
	keys []key
	// exposed has the fingerprints of the secrets that an earlier key has sealed.
	exposed map[Fingerprint]bool
}

type key struct {
	secret []byte
	aead   cipher.AEAD
	hint   [hintSize]byte
}

// New returns a Sealer for the content of a key file: 32 bytes, or 64 hexadecimal digits with or without white space
// around them. It also opens what the other keys have sealed.
func New(file []byte, others ...[]byte) (*Sealer, error) {
	s := &Sealer{}
	for _, text := range append([][]byte{file}, others...) {
		secret, err := trust.ParseSealKey(text)
		if err != nil {
			return nil, err
		}
		block, err := aes.NewCipher(secret)
		if err != nil {
			return nil, err
		}
		aead, err := cipher.NewGCM(block)
		if err != nil {
			return nil, err
		}
		sum := sha256.Sum256(secret)
		s.keys = append(s.keys, key{secret, aead, [hintSize]byte(sum[:])})
	}
	return s, nil
}

// AuthorityPlace returns the place of a certificate authority's key.
func AuthorityPlace(certificate []byte) string {
	sum := sha256.Sum256(certificate)
	return "authority\x00" + hex.EncodeToString(sum[:])
}

// PasswordPlace returns the place of a user's password hash.
func PasswordPlace(user string) string { return "password\x00" + user }

// Key returns a copy of the key that seals, to pass to another metaserver.
func (s *Sealer) Key() []byte { return bytes.Clone(s.keys[0].secret) }

// Seal encrypts a secret for a place. The record that stores the result must be described by a Table.
func (s *Sealer) Seal(secret, place string) []byte {
	k := s.keys[0]
	out := append([]byte{version}, k.hint[:]...)
	nonce := make([]byte, k.aead.NonceSize())
	_, _ = rand.Read(nonce) // crypto/rand.Read never fails: it crashes the program instead
	out = append(out, nonce...)
	return k.aead.Seal(out, nonce, []byte(secret), []byte(place))
}

// Open decrypts a secret that Seal encrypted for the same place.
func (s *Sealer) Open(sealed []byte, place string) (string, error) {
	secret, _, err := s.open(sealed, place)
	return secret, err
}

// open also returns the index of the key.
func (s *Sealer) open(sealed []byte, place string) (secret string, index int, err error) {
	head := 1 + hintSize
	body := head + s.keys[0].aead.NonceSize()
	if len(sealed) < body || sealed[0] != version {
		return "", 0, errDamaged
	}
	failure := ErrKey
	for n, k := range s.keys {
		if !bytes.Equal(sealed[1:head], k.hint[:]) {
			continue
		}
		if plain, err := k.aead.Open(nil, sealed[head:body], sealed[body:], []byte(place)); err == nil {
			return string(plain), n, nil
		}
		failure = errDamaged
	}
	return "", 0, failure
}
