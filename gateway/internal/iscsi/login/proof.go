package login

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/binary"
)

// Proof is a fingerprint of the credentials with which an initiator passed CHAP: a user name and one of its secrets. It
// does not contain the secret. The zero value means that there was no authentication.
type Proof struct {
	given bool
	sum   [sha256.Size]byte // of the length of the name (8 bytes), the name and the secret
}

func newProof(user string, secret Secret) Proof {
	h := sha256.New()
	h.Write(binary.BigEndian.AppendUint64(nil, uint64(len(user))))
	h.Write([]byte(user))
	h.Write(secret)
	return Proof{given: true, sum: [sha256.Size]byte(h.Sum(nil))}
}

// Satisfies reports whether a accepts the credentials of p.
func (p Proof) Satisfies(a Auth) bool {
	if a.Initiator == nil {
		return true
	}
	ok := 0
	for _, s := range a.Initiator.Secrets {
		want := newProof(a.Initiator.User, s)
		ok |= subtle.ConstantTimeCompare(p.sum[:], want.sum[:])
	}
	return p.given && ok == 1
}

// String hides the credentials.
func (p Proof) String() string {
	if p.given {
		return "[proof]"
	}
	return "[no proof]"
}

// GoString hides the credentials.
func (p Proof) GoString() string { return p.String() }
