package auth

import (
	"crypto/sha256"
	"errors"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// CheckInvitation returns the roles that an invitation grants to the machine with a certificate request.
func (c *Credentials) CheckInvitation(secret string, csr []byte) ([]trust.Role, error) {
	v, err := c.findInvitation(secret, csr)
	if err != nil {
		return nil, err
	}
	return v.Roles, nil
}

func (c *Credentials) findInvitation(secret string, csr []byte) (*invitation, error) {
	sum := sha256.Sum256(csr)
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.invited(trust.SecretSum(secret), sum[:])
}

// CheckJoin returns nil if a machine could join now. It changes nothing. Unlike Join, it lets a machine have the name or
// the address of another one only if checkReinstall allows it.
func (c *Credentials) CheckJoin(r *CertificateRequest, secret string) error {
	v, err := c.findInvitation(secret, r.CSR)
	if err != nil {
		return err
	}
	if err := trust.CheckName(r.Name); err != nil {
		return apierr.New(apierr.Invalid, "%v", err)
	}
	own := v.Machine
	if old := c.Find(r.Name); old != nil && old.ID != own {
		if own != "" {
			return taken(old)
		}
		if err := checkReinstall(r, v.Roles, old); err != nil {
			return err
		}
		own = old.ID
	}
	return c.checkAddress(r.From, own)
}

// CheckMember is CheckInvitation for a machine that has joined. Only a machine that was removed is denied, because it may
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
			return apierr.New(apierr.Exists, "machine %s has the address %s: if this is %[1]s with a new system, join with --name %[1]s and its data "+
				"disks. Otherwise give this machine another address or, if that machine and its disks are lost, remove it (ashlar machine remove %[1]s)",
				m.Name, address)
		}
	}
	return nil
}
