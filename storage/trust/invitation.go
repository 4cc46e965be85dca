package trust

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
)

// Invitation is what a machine or user needs to join: the addresses of the metaservers, the authority to expect there,
// and a secret. The command line calls it a token.
type Invitation struct {
	Metaservers []string
	// Authority is the SHA-256 of the authority's certificate.
	Authority [sha256.Size]byte
	Secret    string
}

// invitationPrefix starts every invitation. Its number is the format version.
const invitationPrefix = "ashlar1."

// String encodes the invitation as a single word that needs no shell quoting.
func (v *Invitation) String() string {
	text := strings.Join(append([]string{hex.EncodeToString(v.Authority[:]), v.Secret}, v.Metaservers...), " ")
	sum := sha256.Sum256([]byte(text))
	return invitationPrefix + base64.RawURLEncoding.EncodeToString(append([]byte(text), sum[:4]...))
}

// ParseInvitation parses an invitation, ignoring white space and line breaks.
func ParseInvitation(s string) (*Invitation, error) {
	s = strings.Join(strings.Fields(s), "")
	rest, ok := strings.CutPrefix(s, invitationPrefix)
	if !ok {
		return nil, fmt.Errorf("a token begins with %q", invitationPrefix)
	}
	b, err := base64.RawURLEncoding.DecodeString(rest)
	if err != nil || len(b) < 4 {
		return nil, errors.New("the token is incomplete: copy all of it")
	}
	text := b[:len(b)-4]
	sum := sha256.Sum256(b[:len(b)-4])
	if string(sum[:4]) != string(b[len(b)-4:]) {
		return nil, errors.New("the token is incomplete: copy all of it")
	}
	f := strings.Fields(string(text))
	if len(f) < 3 {
		return nil, errors.New("the token names no metaserver")
	}
	v := &Invitation{Secret: f[1], Metaservers: f[2:]}
	authority, err := hex.DecodeString(f[0])
	if err != nil || len(authority) != len(v.Authority) {
		return nil, errors.New("the token names no authority")
	}
	copy(v.Authority[:], authority)
	return v, nil
}

// NewSecret returns a secret for an invitation. The cluster keeps only its SHA-256, see SecretSum.
func NewSecret() string { return hex.EncodeToString(random(24)) }

// SecretSum returns the hash under which the cluster stores a secret.
func SecretSum(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:])
}
