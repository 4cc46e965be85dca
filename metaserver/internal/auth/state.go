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

// Access tells which callers a cluster takes.
type Access uint8

// The values of Access.
const (
	// AccessOpen: there is no authority, and all callers are taken.
	AccessOpen Access = iota
	// AccessMixed: callers with and without a certificate or token are taken.
	AccessMixed
	// AccessClosed: only callers with a certificate or token are taken.
	AccessClosed
)

func (a Access) String() string { return []string{"open", "mixed", "closed"}[min(a, AccessClosed)] }

// State is the part of the records that each daemon has to know, and the sealed keys. Nothing changes a State.
type State struct {
	Revision    uint64 `json:"revision"`
	Access      Access `json:"access"`
	EncryptData bool   `json:"encrypt_data,omitempty"`
	// Authorities are those that count. The first one signs.
	Authorities []Authority `json:"authorities,omitempty"`
	// Removed are the removed machines that may have a certificate of these authorities.
	Removed []Removal `json:"removed,omitempty"`
	// Forced: the rotation under way does not wait for silent machines.
	Forced bool `json:"forced,omitempty"`
	// Chunkservers has the id of the machine of each chunkserver that has shown a certificate.
	Chunkservers map[uint64]string `json:"chunkservers,omitempty"`
	// Valid identifies the valid tokens and passwords of users; nil: unknown, because an earlier release wrote the State.
	Valid *ValidIDs `json:"valid,omitempty"`
	// Grace is the last grace period for expired certificates, nil if there was none.
	Grace *Grace `json:"grace,omitempty"`
	// ClosePending: the cluster is mixed only because cluster init did not run on the machine of the active metaserver.
	ClosePending bool `json:"close_pending,omitempty"`
}

// Authority is an authority of the cluster.
type Authority struct {
	// Certificate is DER. Key is the private key (PKCS #8), sealed for the place of the certificate.
	Certificate []byte `json:"certificate"`
	Key         []byte `json:"key"`
	// Revision is that of the first State with the authority.
	Revision uint64 `json:"revision"`
	// Predecessors are the certificates of earlier authorities, the newest first. Each has signed its successor.
	Predecessors [][]byte `json:"predecessors,omitempty"`
}

// Removal is a removed machine.
type Removal struct {
	ID string `json:"id"`
	// Revision is that of the first State with the removal.
	Revision uint64 `json:"revision"`
}

// next returns a copy for a change. Its revision is the time in milliseconds at least. So it lies above the revisions
// that a restore has lost.
func (s *State) next(now time.Time) *State {
	n := *s
	n.Revision = max(s.Revision+1, uint64(max(now.UnixMilli(), 0)))
	n.Authorities, n.Removed, n.Chunkservers = slices.Clone(s.Authorities), slices.Clone(s.Removed), map[uint64]string{}
	maps.Copy(n.Chunkservers, s.Chunkservers)
	return &n
}

// HasRemoved tells whether the machine with an id was removed.
func (s *State) HasRemoved(id string) bool {
	return slices.ContainsFunc(s.Removed, func(r Removal) bool { return r.ID == id })
}

// Pin returns the SHA-256 of the authority that invitations name. During a rotation that is the old one: metaservers
// with either certificate descend from it.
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

// authorityEnd returns the expiry of the newest authority, the zero time without one.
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

// is tells whether sum is the SHA-256 of the authority.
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
	// From is the address from which the machine joined, without port.
	From         string `json:"from"`
	JoinedUnixMs int64  `json:"joined_unix_ms"`
	// ExpiresUnixMs is the end of the last certificate, and Authority the SHA-256 of the authority that signed it.
	ExpiresUnixMs int64  `json:"expires_unix_ms"`
	Authority     []byte `json:"authority"`
	// Leaving: the machine is being removed, and its daemons are told to stop.
	Leaving bool `json:"leaving,omitempty"`
}
