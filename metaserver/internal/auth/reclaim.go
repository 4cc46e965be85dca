package auth

import (
	"context"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Reclaim issues a certificate to this metaserver's machine after all system disks were lost. The machine takes the place
// of the one with its name. Calling it again does the same with another id.
func (c *Credentials) Reclaim(ctx context.Context, r *CertificateRequest) (out *Signed, err error) {
	if err := c.check(r); err != nil {
		return nil, err
	}
	if err := c.replaceLostAuthority(ctx); err != nil {
		return nil, err
	}
	err = c.update(ctx, func(x *metastore.Tx) error {
		next := Machine{ID: trust.NewID(), Name: r.Name, Roles: trust.Roles, From: r.From}
		if old := c.Find(r.Name); old != nil {
			out, err = c.replaceMachine(x, old, next, r.CSR)
			return err
		}
		out, err = c.sign(x, c.State(), next, r.CSR)
		return err
	})
	return c.given(out, err)
}

// replaceLostAuthority makes a new authority the only one, unless the signer's key can be unsealed. The old ones must not
// stay trusted, because whoever has the lost system disks has their keys.
func (c *Credentials) replaceLostAuthority(ctx context.Context) error {
	return c.update(ctx, func(x *metastore.Tx) error {
		switch {
		case c.o.Sealer == nil:
			return ErrNoSealKey
		case c.HasClusterKey():
			return nil
		}
		s := c.State().next(c.o.Now())
		s.Authorities = nil
		s.Forced = false
		s.Access = max(s.Access, AccessMixed)
		if err := c.addAuthority(s, s); err != nil {
			return err
		}
		c.o.Log.Warn("the key of the certificate authority is lost: creating a new authority")
		c.put(x, s)
		return nil
	})
}

// HasClusterKey reports whether this metaserver's seal key is the cluster's current one: it unseals the authority.
func (c *Credentials) HasClusterKey() bool {
	_, err := c.signer(c.State())
	return err == nil
}

// ClusterKey returns the seal key, or an error if it is not the cluster's current one.
func (c *Credentials) ClusterKey() ([]byte, error) {
	if c.State().Access == AccessOpen {
		return nil, apierr.New(apierr.Precondition, "an open cluster does not hand out its key: keep a copy of the metaservers' seal-key-file instead")
	}
	if _, err := c.signer(c.State()); err != nil {
		return nil, err
	}
	return c.SealKey(), nil
}
