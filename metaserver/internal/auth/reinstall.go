package auth

import (
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Namesake is what the cluster knows of the registered machine whose name a joining machine asks for.
type Namesake struct {
	// Down means that nothing on the machine shows a sign of life.
	Down bool
	// Disks is the number of its chunkservers. Presented is how many of their disks the joining machine has.
	Disks, Presented int
}

// checkReinstall returns nil if a joining machine with the given roles may take the place of old, which has its name.
// A disk identifies a machine. One that has no disks is identified by its address.
func checkReinstall(r *CertificateRequest, roles []trust.Role, old *Machine) error {
	if r.Namesake == nil {
		return taken(old)
	}
	n := r.Namesake(old)
	lacks := func(role trust.Role) bool { return role != trust.Worker && !slices.Contains(roles, role) }
	switch {
	case n.Disks > 0 && n.Presented == 0:
		return apierr.New(apierr.Exists, "machine %s already exists at %s: if this is %[1]s with a new system, join with its data disks "+
			"(ashlar setup --join with --disk), which keeps their data. If those disks are lost, first run ashlar machine remove %[1]s on "+
			"another machine. For another machine, choose another name (--name)", old.Name, old.From)
	case n.Disks == 0 && old.From != r.From:
		return taken(old)
	case old.Leaving:
		return apierr.New(apierr.Exists, "machine %s is being removed: run this command again when ashlar machine list no longer shows it", old.Name)
	case !n.Down:
		return apierr.New(apierr.Exists, "machine %s already exists at %s, and is running: if this machine replaces it, turn it off and "+
			"run this command again; otherwise choose another name (--name)", old.Name, old.From)
	case slices.ContainsFunc(old.Roles, lacks):
		var names []string
		for _, role := range old.Roles {
			names = append(names, string(role))
		}
		return apierr.New(apierr.Exists, "the token lacks a role that machine %s has: get another one with ashlar machine token --roles %s",
			old.Name, action.Quote(strings.Join(names, ",")))
	}
	return nil
}

// replaceMachine revokes the certificates of old, and issues one to next, which gets the chunkservers of old. next must have a
// new id. Unlike a removal, it gives up no chunkserver and no gateway.
func (c *Credentials) replaceMachine(x *metastore.Tx, old *Machine, next Machine, csr []byte) (*Signed, error) {
	if err := c.Removals.revoke(x, old.ID, next.ID); err != nil {
		return nil, err
	}
	return c.sign(x, c.State(), next, csr)
}
