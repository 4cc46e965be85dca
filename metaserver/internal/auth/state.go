package auth

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Access determines which callers a cluster accepts.
type Access uint8

// The values of Access.
const (
	// AccessOpen means that there is no certificate authority and all callers are accepted.
	AccessOpen Access = iota
	// AccessMixed accepts callers with or without a certificate or token.
	AccessMixed
	// AccessClosed accepts only callers with a certificate or token.
	AccessClosed
)

func (a Access) String() string { return []string{"open", "mixed", "closed"}[min(a, AccessClosed)] }

// State is the trust state that every daemon has to know, plus the sealed keys. It is immutable.
type State struct {
	Revision    uint64 `json:"revision"`
	Access      Access `json:"access"`
	EncryptData bool   `json:"encrypt_data,omitempty"`
	// EncryptionDeclined is true if an administrator has turned EncryptData off. Otherwise level.Safeguards turns it on. It is written
	// at lower levels too, so that it can be chosen during an upgrade.
	EncryptionDeclined bool `json:"encryption_declined,omitempty"`
	// Authorities are the trusted certificate authorities. The first one signs.
	Authorities []Authority `json:"authorities,omitempty"`
	// Removed lists the removed machines that may have a certificate from one of these authorities.
	Removed []Removal `json:"removed,omitempty"`
	// Forced is true if the rotation in progress does not wait for silent machines.
	Forced bool `json:"forced,omitempty"`
	// Chunkservers maps each chunkserver that has presented a certificate to the id of its machine.
	Chunkservers map[uint64]string `json:"chunkservers,omitempty"`
	// Valid identifies the users' valid tokens and passwords. It is nil in an old State; see stored_old.go.
	Valid *ValidIDs `json:"valid,omitempty"`
	// Revoked has the ids of the last revoked tokens, passwords and machines, oldest first. See revocations.go.
	Revoked []uint64 `json:"revoked,omitempty"`
	// Grace is the last grace period for expired certificates, nil if there was none.
	Grace *Grace `json:"grace,omitempty"`
	// ClosePending is true if the cluster is mixed only because cluster init did not run on the active metaserver's
	// machine.
	ClosePending bool `json:"close_pending,omitempty"`
	// DiskKey is a copy of the disk key's record, or nil.
	DiskKey *DiskKey `json:"disk_key,omitempty"`
}

// Authority is a certificate authority of the cluster.
type Authority struct {
	// Certificate is DER-encoded. Key is the private key (PKCS #8), sealed for seal.AuthorityPlace(Certificate).
	Certificate []byte `json:"certificate"`
	Key         []byte `json:"key"`
	// Revision is the revision of the first State with this authority.
	Revision uint64 `json:"revision"`
	// Predecessors are the certificates of earlier authorities, the newest first. Each has signed its successor.
	Predecessors [][]byte `json:"predecessors,omitempty"`
}

// Removal is a removed machine.
type Removal struct {
	ID string `json:"id"`
	// Revision is the revision of the first State with this removal.
	Revision uint64 `json:"revision"`
}

// next returns a copy to modify. Its revision is at least the Unix time in milliseconds, so it exceeds the revisions
// that a restore has lost.
func (s *State) next(now time.Time) *State {
	n := *s
	n.Revision = max(s.Revision+1, uint64(max(now.UnixMilli(), 0)))
	n.Authorities = slices.Clone(s.Authorities)
	n.Removed = slices.Clone(s.Removed)
	n.Chunkservers = map[uint64]string{}
	maps.Copy(n.Chunkservers, s.Chunkservers)
	return &n
}

// HasRemoved reports whether the machine with the given id was removed.
func (s *State) HasRemoved(id string) bool {
	return slices.ContainsFunc(s.Removed, func(r Removal) bool { return r.ID == id })
}

// Pin returns the SHA-256 of the authority that invitations pin. During a rotation that is the old one, because a
// metaserver's certificate chains to it whichever authority issued it.
func (s *State) Pin() [sha256.Size]byte {
	if a := s.Authorities[0]; len(s.Authorities) > 1 && s.newest() == 0 && len(a.Predecessors) > 0 {
		return trust.Sum(a.Predecessors[0])
	}
	return trust.Sum(s.Authorities[0].Certificate)
}

// newest returns the index of the newest authority.
func (s *State) newest() (at int) {
	for n, a := range s.Authorities {
		if a.Revision > s.Authorities[at].Revision {
			at = n
		}
	}
	return at
}

// authorityEnd returns the expiry of the newest authority, or the zero time if there is none.
func (s *State) authorityEnd() time.Time {
	if len(s.Authorities) == 0 {
		return time.Time{}
	}
	c, err := x509.ParseCertificate(s.Authorities[s.newest()].Certificate)
	if err != nil {
		return time.Time{}
	}
	return c.NotAfter
}

// is reports whether sum is the SHA-256 of the authority's certificate.
func (a *Authority) is(sum []byte) bool {
	own := trust.Sum(a.Certificate)
	return bytes.Equal(own[:], sum)
}

// lineage returns the certificate of the authority and those of its predecessors.
func (a *Authority) lineage() [][]byte { return append([][]byte{a.Certificate}, a.Predecessors...) }

// Machine is the record of a machine.
type Machine struct {
	ID    string       `json:"id"`
	Name  string       `json:"name"`
	Roles []trust.Role `json:"roles"`
	// From is the address from which the machine joined or, after a move, calls, without the port.
	From         string `json:"from"`
	JoinedUnixMs int64  `json:"joined_unix_ms"`
	// ExpiresUnixMs is the expiry of the latest certificate, and Authority the SHA-256 of the authority that signed it.
	ExpiresUnixMs int64  `json:"expires_unix_ms"`
	Authority     []byte `json:"authority"`
	// Leaving is true while the machine is being removed and its daemons are told to stop.
	Leaving bool `json:"leaving,omitempty"`
}
