package recoverykey

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"slices"
)

// RepositorySecret seals the keys that a cluster stores in its repositories. It reveals nothing of the seal key from which
// it is derived. The derivations can never change: see docs/reference/backup-format.md.
type RepositorySecret []byte

// RepositorySecretOf returns the secret that belongs to a seal key.
func RepositorySecretOf(seal []byte) RepositorySecret {
	return derive(seal, "ashlar repository secret")
}

// RepositorySecrets returns the secrets of all seal keys, newest first.
func (k Key) RepositorySecrets() (all [][]byte) {
	for _, seal := range slices.Backward(append(slices.Clone(k.Earlier), k.Seal)) {
		all = append(all, RepositorySecretOf(seal))
	}
	return all
}

func derive(key []byte, info string) []byte {
	derived, err := hkdf.Key(sha256.New, key, nil, info, sha256.Size)
	if err != nil {
		panic(err) // only for other sizes
	}
	return derived
}

// ID names the keys that s has sealed.
func (s RepositorySecret) ID() string { return hex.EncodeToString(derive(s, "id")[:16]) }

func (s RepositorySecret) cipher() cipher.AEAD {
	block, err := aes.NewCipher(derive(s, "key"))
	if err != nil {
		panic(err) // the size is constant
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		panic(err) // only for other ciphers
	}
	return aead
}

// Seal encrypts the key of a repository. The same key always gives the same result, so a stored one can be checked without s.
func (s RepositorySecret) Seal(key []byte) []byte {
	aead := s.cipher()
	mac := hmac.New(sha256.New, derive(s, "nonce"))
	mac.Write(key)
	nonce := slices.Clip(mac.Sum(nil)[:aead.NonceSize()])
	return aead.Seal(nonce, nonce, key, nil)
}

// Open is the inverse of Seal.
func (s RepositorySecret) Open(sealed []byte) ([]byte, error) {
	aead := s.cipher()
	if len(sealed) < aead.NonceSize() {
		return nil, errors.New("the sealed key is truncated")
	}
	return aead.Open(nil, sealed[:aead.NonceSize()], sealed[aead.NonceSize():], nil)
}
