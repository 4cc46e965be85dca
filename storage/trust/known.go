package trust

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// known is an immutable snapshot of a machine's or user's trust state.
type known struct {
	state       *metav1.TrustState
	certificate *tls.Certificate // nil: none
	authorities []*x509.Certificate
	// unused is the machine of a certificate on disk that lacks the role of this daemon.
	unused Machine
	// pin is the SHA-256 of the expected authority, for a machine or user that has only an invitation.
	pin *[sha256.Size]byte
}

var nothing = &known{state: &metav1.TrustState{}}

// newKnown parses the authorities of a state.
func newKnown(s *metav1.TrustState, certificate *tls.Certificate) (*known, error) {
	k := &known{state: s, certificate: certificate}
	for _, der := range s.GetAuthorities() {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, fmt.Errorf("trust: parse the certificate of an authority: %w", err)
		}
		k.authorities = append(k.authorities, c)
	}
	return k, nil
}

// trusts reports whether there is an authority to verify peers against.
func (k *known) trusts() bool { return len(k.authorities) > 0 || k.pin != nil }

func (k *known) closed() bool { return k.state.GetAccess() == metav1.Access_ACCESS_CLOSED }

// machine returns this machine, the zero value without a certificate.
func (k *known) machine() Machine {
	if k.certificate == nil {
		return Machine{}
	}
	return machineOf(k.certificate.Leaf)
}

// issuer returns the authority that a certificate names, or nil if that authority is not trusted. It checks no
// signature.
func (k *known) issuer(c *x509.Certificate) *x509.Certificate {
	for _, a := range k.authorities {
		if bytes.Equal(a.RawSubject, c.RawIssuer) {
			return a
		}
	}
	return nil
}

// revoked reports whether the machine of a certificate was removed, or its authority replaced.
func (k *known) revoked(c *x509.Certificate) bool {
	return k.issuer(c) == nil || slices.Contains(k.state.GetRemoved(), c.Subject.SerialNumber)
}

// judge returns the machine that a certificate names, and an error if the certificate is not valid.
//
// A certificate that is not yet valid is accepted, because only a wrong clock can cause that. An expired one is
// rejected, unless this machine's own certificate looks old too. Certificates are renewed monthly, so in that case the
// local clock is wrong or the metaservers were down for months. The state then gets a grace period in which the other
// machines can still renew.
func (k *known) judge(c *x509.Certificate, now time.Time) (Machine, error) {
	m := machineOf(c)
	a := k.issuer(c)
	sure := k.certificate == nil || now.Sub(k.certificate.Leaf.NotBefore) < OverdueAfter
	switch {
	case a == nil || c.IsCA || c.CheckSignatureFrom(a) != nil:
		return m, errForeign
	case k.revoked(c):
		return m, ErrRemoved
	case sure && now.After(c.NotAfter) && !k.inGrace(c, now):
		return m, expiredError(c, now)
	}
	return m, nil
}

// inGrace reports whether an expired certificate is still accepted.
func (k *known) inGrace(c *x509.Certificate, now time.Time) bool {
	g := k.state.GetGrace()
	at := now.UnixMilli()
	return g != nil && c.NotAfter.UnixMilli() > g.GetExpiredAfterUnixMs() && g.GetFromUnixMs() <= at && at < g.GetUntilUnixMs()
}

// judgeServer verifies the certificate chain of a server that is expected to have the given role.
func (k *known) judgeServer(chain []*x509.Certificate, now time.Time, role Role) (Machine, error) {
	if len(chain) == 0 {
		return Machine{}, errForeign
	}
	if k.pin != nil {
		if !descends(chain[1:], *k.pin) {
			return machineOf(chain[0]), errUnpinned
		}
		k = &known{authorities: chain[1:2]}
	}
	m, err := k.judge(chain[0], now)
	if err == nil && !m.Runs(role) {
		err = fmt.Errorf("it is not a %s, its roles are %v: correct the address, or join that machine again with the role", role, m.Roles)
	}
	return m, err
}

// descends reports whether the first authority of a lineage is the pinned one, or a successor of it.
func descends(lineage []*x509.Certificate, pin [sha256.Size]byte) bool {
	for n, a := range lineage {
		if n > 0 && lineage[n-1].CheckSignatureFrom(a) != nil {
			return false
		}
		if Sum(a.Raw) == pin {
			return true
		}
	}
	return false
}

// ends reports whether a connection made under an earlier state has to be closed. Its users then reconnect and are
// checked against k.
func (k *known) ends(c *Conn, now time.Time) bool {
	old := c.under
	was := old.machine()
	is := k.machine()
	switch {
	case old == k:
		return false
	case old.closed() != k.closed(), old.state.GetEncryptData() != k.state.GetEncryptData(), c.Caller.Refused != nil:
		return true
	case was.ID != is.ID || !slices.Equal(was.Roles, is.Roles):
		return true
	case was.ID != "" && now.After(old.certificate.Leaf.NotAfter) && !now.After(k.certificate.Leaf.NotAfter):
		return true // the other end may have refused the old certificate
	}
	return c.peer != nil && k.revoked(c.peer)
}

// stale reports whether the machine's certificate needs renewing: it is a month old, dated in the future, or from an
// authority that no longer signs.
func (k *known) stale(now time.Time) bool {
	if k.certificate == nil || len(k.authorities) == 0 {
		return false
	}
	own := k.certificate.Leaf
	return now.Sub(own.NotBefore).Abs() > RenewAfter || k.issuer(own) != k.authorities[0]
}
