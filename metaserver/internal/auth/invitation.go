package auth

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// invitation is the record of a machine token. A used one is kept until it expires, to serve retries and to explain
// rejections.
type invitation struct {
	Roles         []trust.Role `json:"roles"`
	ExpiresUnixMs int64        `json:"expires_unix_ms"`
	// Expired is as in User.
	Expired bool `json:"expired,omitempty"`
	// Issuer is the id of the machine whose certificate created it. It is empty for a user, and in old records. The
	// invitation is valid only while that machine is a member.
	Issuer string `json:"issuer,omitempty"`
	// Machine is the id of the machine that joined with it, and Request the SHA-256 of its request. Both are empty
	// until then.
	Machine string `json:"machine,omitempty"`
	Request []byte `json:"request,omitempty"`
}

// InviteMachine returns a secret with which a machine can join with the given roles, and its expiry time.
func (c *Credentials) InviteMachine(ctx context.Context, roles []trust.Role, life time.Duration) (secret string, ends time.Time, err error) {
	if life == 0 {
		life = invitationLife
	}
	if life < 0 || life > invitationLifeMax {
		return "", ends, apierr.New(apierr.Invalid, "a machine token can be valid for at most %d days", invitationLifeMax/(24*time.Hour))
	}
	secret = trust.NewSecret()
	ends = c.majorityTime().Add(life)
	key := trust.SecretSum(secret)
	return secret, ends, c.update(ctx, func(x *metastore.Tx) error {
		if _, err := c.signer(c.State()); err != nil { // the machine would not be able to join
			return err
		}
		caller := trust.CallerOf(ctx).ID
		if c.State().HasRemoved(caller) { // since the call was admitted
			return trust.ErrRemoved
		}
		issuer := c.mu.machines[caller]
		if issuer != nil && issuer.Leaving {
			return apierr.New(apierr.Precondition, "machine %s is being removed: create the token on another machine", issuer.Name)
		}
		if open := c.forget(x); open >= invitationsMax {
			return apierr.New(apierr.Exhausted, "there are %d unexpired machine tokens, which is the limit: wait for some to expire", open)
		}
		v := &invitation{Roles: roles, ExpiresUnixMs: ends.UnixMilli()}
		if issuer != nil {
			v.Issuer = issuer.ID
		}
		x.Put(invitationTable, key, v)
		x.Apply(func() { c.mu.invitations[key] = v })
		return nil
	})
}

// forget deletes expired invitations and returns the number of remaining ones.
func (c *Credentials) forget(x *metastore.Tx) (left int) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	now := c.majorityTime().UnixMilli()
	for key, v := range c.mu.invitations {
		if !v.Expired && v.ExpiresUnixMs > now || x.Len() > metastore.BatchMax/2 {
			left++
			continue
		}
		x.Delete(invitationTable, key)
		x.Apply(func() { delete(c.mu.invitations, key) })
	}
	return left
}

// uninvite revokes all invitations, because whoever stole a token or key may have created one.
func (c *Credentials) uninvite(x *metastore.Tx) {
	x.DeleteAll(invitationTable, "")
	x.Apply(func() { clear(c.mu.invitations) })
}

// invited returns the invitation with the given key if it is valid for the request with the given hash. It must be
// called inside an update.
func (c *Credentials) invited(key string, request []byte) (*invitation, error) {
	switch v := c.mu.invitations[key]; {
	case v == nil:
		return nil, apierr.New(apierr.Denied, "unknown token: it has expired, or it is for a user or for another cluster. "+
			"Get a new one with ashlar machine token")
	case v.Machine != "" && (!bytes.Equal(v.Request, request) || c.mu.machines[v.Machine] == nil):
		return nil, apierr.New(apierr.Denied, "the token was already used, and is valid for one machine only: get a new one with ashlar machine token")
	case v.Expired || v.ExpiresUnixMs < c.majorityTime().UnixMilli():
		return nil, apierr.New(apierr.Denied, "the token expired on %s (UTC): get a new one with ashlar machine token", date(v.ExpiresUnixMs))
	case v.Machine == "" && v.Issuer != "" && !c.isMember(v.Issuer):
		return nil, apierr.New(apierr.Denied, "the token was created on a machine that has since been removed or replaced: get a new one with ashlar machine token")
	default:
		return v, nil
	}
}

// isMember reports whether a machine is registered and not being removed. It must be called inside an update.
func (c *Credentials) isMember(id string) bool {
	m := c.mu.machines[id]
	return m != nil && !m.Leaving
}

func date(unixMs int64) string { return time.UnixMilli(unixMs).UTC().Format(time.DateTime) }

// Join issues a machine's first certificate in exchange for the secret of an invitation.
func (c *Credentials) Join(ctx context.Context, r *CertificateRequest, secret string) (out *Signed, err error) {
	key := trust.SecretSum(secret)
	sum := sha256.Sum256(r.CSR)
	err = c.update(ctx, func(x *metastore.Tx) error {
		v, err := c.invited(key, sum[:])
		if err = cmp.Or(err, c.check(r)); err != nil {
			return err
		}
		if out, err = c.admit(x, r, v); err != nil {
			return err
		}
		used := *v
		used.Machine = out.Machine.ID
		used.Request = sum[:]
		x.Put(invitationTable, key, &used)
		x.Apply(func() { c.mu.invitations[key] = &used })
		return nil
	})
	if out, err = c.given(out, err); err == nil {
		c.o.Log.Info("machine joined", zap.String("machine", r.Name), zap.String("id", out.Machine.ID), zap.Any("roles", out.Machine.Roles))
	}
	return out, err
}

// admit signs for a machine with a valid invitation. It takes the place of one with the same name if checkReinstall allows
// it. Otherwise it still replaces one with the same address that is no metaserver, but does not get its chunkservers.
func (c *Credentials) admit(x *metastore.Tx, r *CertificateRequest, v *invitation) (*Signed, error) {
	if v.Machine != "" { // a retry
		return c.sign(x, c.State(), *c.mu.machines[v.Machine], r.CSR)
	}
	m := Machine{ID: trust.NewID(), Name: r.Name, Roles: v.Roles, From: r.From}
	old := c.Find(r.Name)
	if old == nil {
		if len(c.mu.machines) >= machinesMax {
			return nil, apierr.New(apierr.Exhausted, "the cluster has %d machines, which is the limit: remove retired ones (ashlar machine remove)", machinesMax)
		}
		c.put(x, c.State().next(c.o.Now())) // a later revision on the disks shows that restored metadata has this invitation as unused
		return c.sign(x, c.State(), m, r.CSR)
	}
	switch refusal := checkReinstall(r, v.Roles, old); {
	case refusal == nil:
		return c.replaceMachine(x, old, m, r.CSR)
	case old.From != r.From || slices.Contains(old.Roles, trust.Metaserver): // it may be the one serving this call
		return nil, refusal
	}
	if err := c.Removals.revoke(x, old.ID, ""); err != nil {
		return nil, err
	}
	return c.sign(x, c.State(), m, r.CSR)
}
