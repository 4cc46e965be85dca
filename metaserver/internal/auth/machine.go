package auth

import (
	"context"
	"crypto/x509"
	"errors"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Limits.
const (
	// machinesMax bounds the machines.
	machinesMax = 10_000
	// invitationsMax bounds the unexpired invitations.
	invitationsMax = 1000
	// invitationLife is the default lifetime of an invitation, and invitationLifeMax the maximum.
	invitationLife, invitationLifeMax = time.Hour, 30 * 24 * time.Hour
	// clockMax is the maximum clock skew between a machine and the metaserver when a certificate is signed.
	clockMax = time.Hour
)

// CertificateRequest is a request for a machine certificate.
type CertificateRequest struct {
	Name string
	// CSR is the request (PKCS #10, DER).
	CSR []byte
	// Time is the machine's clock. From is its address, without the port.
	Time time.Time
	From string
	// Remote is true unless the active metaserver runs on the machine.
	Remote bool
	// Namesake describes a registered machine that has Name. If it is nil, a join cannot take that machine's place.
	Namesake func(*Machine) Namesake
}

func (c *Credentials) check(r *CertificateRequest) error {
	now := c.o.Now()
	if d := now.Sub(r.Time); d.Abs() > clockMax {
		return apierr.New(apierr.Precondition, "the machine's clock shows %s, but the metaserver's shows %s (UTC): correct the wrong clock and retry",
			r.Time.UTC().Format(time.DateTime), now.UTC().Format(time.DateTime))
	}
	if c.Followers.clockDisputed() {
		return apierr.New(apierr.Precondition, "the clock of the active metaserver shows %s (UTC), and most machines disagree: correct the clock and retry",
			now.UTC().Format(time.DateTime))
	}
	if err := trust.CheckName(r.Name); err != nil {
		return apierr.New(apierr.Invalid, "%v", err)
	}
	return nil
}

// Signed is a machine with its new certificate (DER).
type Signed struct {
	Certificate []byte
	// Lineage has the certificates of the authority and of its predecessors.
	Lineage [][]byte
	Machine *Machine
}

// sign issues a machine's certificate and stores the machine's record.
func (c *Credentials) sign(x *metastore.Tx, s *State, m Machine, csr []byte) (*Signed, error) {
	a, err := c.signer(s)
	if err != nil {
		return nil, err
	}
	now := c.o.Now()
	der, err := a.Sign(csr, trust.Machine{ID: m.ID, Name: m.Name, Roles: m.Roles}, c.o.Cluster, now)
	if err != nil {
		return nil, apierr.New(apierr.Invalid, "%v", err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}
	sum := trust.Sum(a.Certificate.Raw)
	m.ExpiresUnixMs = leaf.NotAfter.UnixMilli()
	m.Authority = sum[:]
	if m.JoinedUnixMs == 0 {
		m.JoinedUnixMs = now.UnixMilli()
	}
	c.putMachine(x, &m)
	return &Signed{der, s.Authorities[0].lineage(), &m}, nil
}

func (c *Credentials) putMachine(x *metastore.Tx, m *Machine) {
	x.Put(machineTable, m.ID, m)
	x.Apply(func() { c.mu.machines[m.ID] = m })
}

// given returns the result of a call that signs. If an earlier attempt of the call stored the record, this attempt's
// certificate is equally valid. The caller chooses the request name, so only the record proves that there was an
// earlier attempt.
func (c *Credentials) given(s *Signed, err error) (*Signed, error) {
	if s != nil && errors.Is(err, metastore.ErrAlreadyApplied) && c.Find(s.Machine.ID) != nil {
		return s, nil
	}
	if err != nil {
		return nil, err
	}
	return s, nil
}

// signer unseals the signing authority.
func (c *Credentials) signer(s *State) (*trust.Authority, error) {
	switch {
	case len(s.Authorities) == 0:
		return nil, errOpen
	case c.o.Sealer == nil:
		return nil, apierr.New(apierr.Precondition, "this metaserver has no seal-key-file, so it cannot sign certificates: give it the seal-key-file of the other metaservers")
	}
	a := s.Authorities[0]
	key, err := c.o.Sealer.Open(a.Key, seal.AuthorityPlace(a.Certificate))
	if err != nil {
		return nil, apierr.New(apierr.Precondition, "cannot unseal the certificate authority's key: %v. If the seal key is lost, create a new authority: "+
			"ashlar cluster rotate-ca", err)
	}
	return trust.OpenAuthority(a.Certificate, []byte(key))
}

// Init issues a certificate to a machine that has proved that it has the seal key. In an open cluster it first creates
// the authority and sets the access mode. The machine may retry, because a call can fail before the machine has its
// certificate. Only a call from the active metaserver's machine closes the cluster, and that call may come later.
func (c *Credentials) Init(ctx context.Context, r *CertificateRequest, roles []trust.Role, access Access) (out *Signed, err error) {
	if err := c.check(r); err != nil {
		return nil, err
	}
	err = c.update(ctx, func(x *metastore.Tx) error {
		s := c.State()
		m := c.Find(r.Name)
		switch {
		case m == nil:
			m = &Machine{ID: trust.NewID(), Name: r.Name}
		case m.From != r.From || m.Leaving || !slices.Contains(m.Roles, trust.Metaserver):
			return taken(m)
		}
		if s.Access == AccessOpen {
			s = s.next(c.o.Now())
			s.Access = access
			s.EncryptData = true
			s.ClosePending = access == AccessClosed && r.Remote
			if s.ClosePending { // the active metaserver would have no certificate
				s.Access = AccessMixed
			}
			if err := c.addAuthority(s, s); err != nil {
				return err
			}
			c.put(x, s)
		} else if s.ClosePending && !r.Remote {
			s = s.next(c.o.Now())
			s.Access = access
			s.ClosePending = false
			c.put(x, s)
		}
		next := *m
		next.Roles = roles
		next.From = r.From
		out, err = c.sign(x, s, next, r.CSR)
		return err
	})
	if out, err = c.given(out, err); err == nil {
		c.o.Log.Info("issued a certificate to a machine that has the seal key", zap.String("machine", r.Name), zap.String("id", out.Machine.ID))
	}
	return out, err
}

// Recertify issues a certificate with the role metaserver to this metaserver's machine. A registered machine keeps its
// id, name and other roles, so its other daemons continue as before.
func (c *Credentials) Recertify(ctx context.Context, r *CertificateRequest, id string) (out *Signed, err error) {
	if c.Find(id) == nil {
		return c.Init(ctx, r, trust.Roles, AccessMixed)
	}
	err = c.update(ctx, func(x *metastore.Tx) error {
		old := c.Find(id)
		if old == nil || old.Leaving {
			return trust.ErrRemoved
		}
		m := *old
		m.Roles = slices.DeleteFunc(slices.Clone(trust.Roles), func(r trust.Role) bool { return r != trust.Metaserver && !slices.Contains(old.Roles, r) })
		out, err = c.sign(x, c.State(), m, r.CSR)
		return err
	})
	return c.given(out, err)
}

// taken returns the error for a name that m already has.
func taken(m *Machine) error {
	return apierr.New(apierr.Exists, "machine %s already exists at %s: if this machine replaces it, first run ashlar machine remove %s on another machine; "+
		"otherwise choose another name (--name)", m.Name, m.From, m.Name)
}

// Find returns the machine with the given id or name, or nil.
func (c *Credentials) Find(name string) *Machine {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if m := c.mu.machines[name]; m != nil {
		return m
	}
	for _, m := range c.mu.machines {
		if m.Name == name {
			return m
		}
	}
	return nil
}

// Renew issues a machine's next certificate. m is the machine as its current certificate describes it.
func (c *Credentials) Renew(ctx context.Context, r *CertificateRequest, m *trust.Machine) (out *Signed, err error) {
	r.Name = m.Name
	if err := c.check(r); err != nil {
		return nil, err
	}
	if !c.Followers.ClockConfirmed() {
		return nil, apierr.New(apierr.Precondition, "too few machines have confirmed the clock of this metaserver yet: see ashlar cluster status if this persists")
	}
	if c.graceDue(c.State()) != nil {
		return nil, apierr.New(apierr.Precondition, "the grace period for expired certificates is not stored yet: see ashlar cluster status if this persists")
	}
	err = c.update(ctx, func(x *metastore.Tx) error {
		rec := c.mu.machines[m.ID]
		if rec == nil || rec.Leaving {
			return apierr.New(apierr.Denied, "machine %s is not registered: get a new certificate with ashlar machine join", m.Name)
		}
		out, err = c.sign(x, c.State(), *rec, r.CSR)
		return err
	})
	return c.given(out, err)
}
