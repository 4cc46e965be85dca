package auth

import (
	"crypto/sha256"
	"errors"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// CheckJoin returns the roles with which a machine could join now. It changes nothing. Unlike Join, it never lets a
// machine take the name or the address of another one, whose disks and etcd member would be left behind.
func (c *Credentials) CheckJoin(r *CertificateRequest, secret string) ([]trust.Role, error) {
	sum := sha256.Sum256(r.CSR)
	c.mu.RLock()
	v, err := c.invited(trust.SecretSum(secret), sum[:])
	c.mu.RUnlock()
	if err != nil {
		return nil, err
	}
	if err := trust.CheckName(r.Name); err != nil {
		return nil, apierr.New(apierr.Invalid, "%v", err)
	}
	if old := c.Find(r.Name); old != nil && old.ID != v.Machine {
		return nil, taken(old)
	}
	return v.Roles, c.checkAddress(r.From, v.Machine)
}

// CheckMember is CheckJoin for a machine that has joined. Only a machine that was removed is denied, because it may
// delete its keys and its etcd member when it learns that.
func (c *Credentials) CheckMember(caller *trust.Caller) ([]trust.Role, error) {
	switch m := c.Find(caller.ID); {
	case errors.Is(caller.Refused, trust.ErrRemoved):
		return nil, apierr.New(apierr.Denied, "%v", trust.ErrRemoved)
	case !caller.Certified() || m == nil || m.Leaving:
		return nil, trust.Unknown("this machine has no valid certificate of the cluster: get a join command with ashlar machine token")
	default:
		return m.Roles, nil
	}
}

// checkAddress returns an error if a machine other than the one with the given id has the address.
func (c *Credentials) checkAddress(address, id string) error {
	for _, m := range c.Machines() {
		if m.From == address && m.ID != id {
			return apierr.New(apierr.Exists, "machine %s has the address %s: give this machine another one, or remove that machine first (ashlar machine remove %s)",
				m.Name, address, m.Name)
		}
	}
	return nil
}
