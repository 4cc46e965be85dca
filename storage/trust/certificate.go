package trust

import (
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"time"
)

const (
	// Life is the validity period of a machine's certificate.
	Life = 365 * 24 * time.Hour
	// RenewAfter is the age at which a machine renews its certificate.
	RenewAfter = 30 * 24 * time.Hour
	// OverdueAfter is the certificate age from which a machine stops checking expiry, because its clock is wrong or it
	// was off for months.
	OverdueAfter = Life / 2
	// authorityLife is the validity period of a certificate authority.
	authorityLife = 20 * Life
	// backdate is how far a certificate is backdated, for machines whose clocks are behind.
	backdate = time.Hour
	// nameMax bounds the name of a machine, in bytes.
	nameMax = 63
	// domain is the suffix of the DNS names in certificates.
	domain = ".ashlar"
)

// Authority is the certificate authority of a cluster.
type Authority struct {
	Certificate *x509.Certificate
	key         crypto.Signer
}

// NewAuthority creates a certificate authority for a cluster. Its certificate is signed by predecessor, or self-signed
// if that is nil.
func NewAuthority(cluster [16]byte, predecessor *Authority, now time.Time) (*Authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("trust: %w", err)
	}
	t := &x509.Certificate{
		SerialNumber: serial(), Subject: pkix.Name{CommonName: "ashlar " + hex.EncodeToString(cluster[:]), SerialNumber: NewID()},
		NotBefore: now.Add(-backdate), NotAfter: now.Add(authorityLife),
		KeyUsage: x509.KeyUsageCertSign, IsCA: true, BasicConstraintsValid: true,
	}
	signer := cmp.Or(predecessor, &Authority{t, key})
	der, err := x509.CreateCertificate(rand.Reader, t, signer.Certificate, key.Public(), signer.key)
	if err != nil {
		return nil, fmt.Errorf("trust: %w", err)
	}
	c, err := x509.ParseCertificate(der)
	return &Authority{c, key}, err
}

// OpenAuthority returns the authority with a certificate (DER) and the key that Key returned.
func OpenAuthority(certificate, key []byte) (*Authority, error) {
	c, err := x509.ParseCertificate(certificate)
	if err != nil {
		return nil, fmt.Errorf("trust: %w", err)
	}
	k, err := x509.ParsePKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("trust: %w", err)
	}
	signer, ok := k.(crypto.Signer)
	if !ok {
		return nil, fmt.Errorf("trust: a key of type %T cannot sign", k)
	}
	return &Authority{c, signer}, nil
}

// Key returns the private key, to be sealed.
func (a *Authority) Key() ([]byte, error) { return x509.MarshalPKCS8PrivateKey(a.key) }

// Machine is a machine of the cluster, as described by its certificate. The zero value is a caller without a
// certificate.
type Machine struct {
	// ID never changes and is never reused. Name is for display.
	ID, Name string
	Roles    []Role
}

// Has reports whether the machine has a role.
func (m *Machine) Has(r Role) bool { return slices.Contains(m.Roles, r) }

// Runs reports whether the machine may run a daemon of a role. The role metaserver includes the role worker.
func (m *Machine) Runs(r Role) bool { return m.Has(r) || r == Worker && m.Has(Metaserver) }

// NewID returns a random machine id.
func NewID() string { return hex.EncodeToString(random(8)) }

// Sign issues a machine's certificate (DER) for its request (PKCS #10, DER).
func (a *Authority) Sign(request []byte, m Machine, cluster [16]byte, now time.Time) ([]byte, error) {
	r, err := x509.ParseCertificateRequest(request)
	if err == nil {
		err = r.CheckSignature()
	}
	if err != nil {
		return nil, fmt.Errorf("trust: invalid certificate request: %w", err)
	}
	t := &x509.Certificate{
		SerialNumber: serial(), Subject: pkix.Name{CommonName: m.Name, SerialNumber: m.ID},
		NotBefore: now.Add(-backdate), NotAfter: now.Add(Life),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
		BasicConstraintsValid: true,
	}
	for _, role := range m.Roles {
		t.DNSNames = append(t.DNSNames, DNSName(role, cluster))
	}
	der, err := x509.CreateCertificate(rand.Reader, t, a.Certificate, r.PublicKey, a.key)
	if err != nil {
		return nil, fmt.Errorf("trust: %w", err)
	}
	return der, nil
}

// DNSName is the name of a role in the certificates of a cluster.
func DNSName(r Role, cluster [16]byte) string {
	return string(r) + "." + hex.EncodeToString(cluster[:]) + domain
}

// machineOf reads the machine from its certificate.
func machineOf(c *x509.Certificate) Machine {
	m := Machine{ID: c.Subject.SerialNumber, Name: c.Subject.CommonName}
	for _, name := range c.DNSNames {
		role, _, _ := strings.Cut(name, ".")
		m.Roles = append(m.Roles, Role(role))
	}
	return m
}

// CheckName validates the name of a machine or user.
func CheckName(name string) error {
	bad := func(r rune) bool {
		letter := (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z')
		digit := r >= '0' && r <= '9'
		return !letter && !digit && !strings.ContainsRune("._-@", r)
	}
	if name == "" || len(name) > nameMax || strings.ContainsFunc(name, bad) || strings.HasPrefix(name, "-") {
		return fmt.Errorf("%q is not a valid name: use at most %d letters, digits, '.', '_', '-' and '@'", name, nameMax)
	}
	return nil
}

// Sum returns the SHA-256 of an authority's certificate, which identifies the authority in an invitation.
func Sum(certificate []byte) [sha256.Size]byte { return sha256.Sum256(certificate) }

func serial() *big.Int { return new(big.Int).SetBytes(random(16)) }

func random(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b) // it never fails
	return b
}

// The reasons for rejecting a certificate. Each message includes the remedy.
var (
	errForeign = errors.New("its certificate is from another cluster, or from an authority that was replaced: " +
		"give the machine a new certificate with ashlar machine join")
	errUnpinned = errors.New("it does not belong to the cluster of this token: correct the address, or get a new token from that cluster")
	// ErrRemoved is the error of a removed machine.
	ErrRemoved = errors.New("the machine was removed from the cluster: to add it again, run ashlar machine token on another machine, " +
		"and the command that it prints on this one (ashlar machine join if its daemons are started by hand)")
)

// expiredError reports an expired certificate, or a wrong clock.
func expiredError(c *x509.Certificate, now time.Time) error {
	return fmt.Errorf("its certificate expired on %s, and the verifying machine's clock shows %s (UTC): correct the clock if it is wrong, "+
		"otherwise give the machine a new certificate with ashlar machine join", c.NotAfter.UTC().Format(time.DateTime), now.UTC().Format(time.DateTime))
}
