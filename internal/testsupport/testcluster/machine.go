package testcluster

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Machine is an address and a certificate that daemons share.
type Machine struct {
	// Name is machine-N, and Zone is zone-N.
	Name, Zone string
	IP         string
	// IdentityDir is a real directory. It has no certificate in an open cluster.
	IdentityDir string
	// Witness is set if it has only the role metaserver, so that it can get neither a disk nor a gateway.
	Witness bool
	// Daemons are those that were added to the machine.
	Daemons []*Daemon

	cluster *Cluster
	// upgrade is nil until Install.
	upgrade *Upgrade
	// ahead is how far the wall clock is ahead of the true time, in nanoseconds.
	ahead atomic.Int64
	// leaseClock is the clock of its chunkservers.
	leaseClock stoppableClock
}

func (c *Cluster) ip(machine int) string { return fmt.Sprintf("10.0.%d.%d", c.cfg.Site, machine) }

func (c *Cluster) writeSealKey() {
	c.t.Helper()
	c.check(trust.CreateSealKey(c.dir))
	c.SealKeyFile = trust.SealKeyFile(c.dir)
}

func (c *Cluster) newMachine() *Machine {
	c.t.Helper()
	n := len(c.Machines) + 1
	m := &Machine{Name: fmt.Sprint("machine-", n), Zone: fmt.Sprint("zone-", n), IP: c.ip(n), cluster: c}
	m.IdentityDir = filepath.Join(c.dir, m.Name)
	c.check(os.Mkdir(m.IdentityDir, 0o700))
	c.Machines = append(c.Machines, m)
	return m
}

// initTrust does what "ashlar cluster init" does.
func (c *Cluster) initTrust(m *Machine) {
	c.t.Helper()
	text, err := os.ReadFile(c.SealKeyFile)
	c.check(err)
	key, err := trust.ParseSealKey(text)
	c.check(err)
	request, err := trust.NewRequest(m.Name)
	c.check(err)
	q := &metav1.InitRequest{Machine: request.CertificateRequest, Roles: roleNames(trust.Roles)}
	q.Proof = trust.RequestProof(key, q)
	client, err := metaclient.Dial(c.MetaAddresses()[:1], metaclient.Options{})
	c.check(err)
	defer client.Close() //nolint:errcheck // nothing is lost
	ctx, cancel := context.WithTimeout(c.t.Context(), callMax)
	defer cancel()
	reply, err := client.Trust().Init(ctx, q)
	c.check(err)
	c.check(request.Save(m.IdentityDir, reply))
}

// AddMachine adds a machine without daemons. Unless Config.Open is set, it joins with the roles chunkserver, gateway and
// worker, and with the given ones.
func (c *Cluster) AddMachine(roles ...trust.Role) *Machine {
	c.t.Helper()
	return c.join(slices.Concat(roles, []trust.Role{trust.Chunkserver, trust.Gateway, trust.Worker})...)
}

// AddWitness adds a machine that has only the role metaserver, and starts that daemon.
func (c *Cluster) AddWitness() *Machine {
	c.t.Helper()
	m := c.join(trust.Metaserver)
	m.Witness = true
	c.AddMetaserver(m)
	return m
}

func (c *Cluster) join(roles ...trust.Role) *Machine {
	c.t.Helper()
	m := c.newMachine()
	if c.cfg.Open {
		return m
	}
	invitation := c.Invite(roles...)
	request, err := trust.NewRequest(m.Name)
	c.check(err)
	client := c.DialInvited(invitation, m.IP)
	defer client.Close() //nolint:errcheck // nothing is lost
	ctx, cancel := context.WithTimeout(c.t.Context(), callMax)
	defer cancel()
	reply, err := client.Trust().Join(ctx, &metav1.JoinRequest{Machine: request.CertificateRequest, Secret: invitation.Secret})
	c.check(err)
	c.check(request.Save(m.IdentityDir, reply))
	return m
}

// Invite returns a token for a machine with the given roles.
func (c *Cluster) Invite(roles ...trust.Role) *trust.Invitation {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), callMax)
	defer cancel()
	invited, err := c.Client.Trust().InviteMachine(ctx, &metav1.InviteMachineRequest{Roles: roleNames(roles), ValidSeconds: 3600})
	c.check(err)
	invitation, err := trust.ParseInvitation(invited.GetInvitation())
	c.check(err)
	return invitation
}

// DialInvited returns the client of a machine that has only a token, and calls from an IP address. The caller closes it.
func (c *Cluster) DialInvited(invitation *trust.Invitation, ip string) *metaclient.Client {
	c.t.Helper()
	return c.dialAs(trust.Invited(invitation), invitation, ip)
}

// DialUser is like DialInvited, for the token of a user.
func (c *Cluster) DialUser(token *trust.Invitation, ip string) *metaclient.Client {
	c.t.Helper()
	return c.dialAs(trust.User(token), token, ip)
}

func (c *Cluster) dialAs(identity *trust.Identity, invitation *trust.Invitation, ip string) *metaclient.Client {
	c.t.Helper()
	identity.SetDialer(simnet.Current().NewNode(ip).Dial)
	client, err := metaclient.Dial(invitation.Metaservers, metaclient.Options{Identity: identity})
	c.check(err)
	return client
}

func roleNames(roles []trust.Role) []string {
	var names []string
	for _, r := range roles {
		names = append(names, string(r))
	}
	return names
}

// PowerOff kills the machine's daemons without a sign to their peers, whose connections stall until PowerOn.
func (m *Machine) PowerOff() {
	for _, d := range m.Daemons {
		d.Isolate()
	}
	for _, d := range m.Daemons {
		d.Kill()
	}
}

// PowerOn ends the isolation of the machine's daemons, and starts them.
func (m *Machine) PowerOn() {
	for _, d := range m.Daemons {
		d.Node.SetIsolated(false)
		d.Start()
	}
}

// Partition cuts the machine's daemons off from etcd and from the daemons of other machines, until Cluster.Heal. Hosts
// and the administrator still reach them.
func (m *Machine) Partition() {
	n := simnet.Current()
	for _, d := range m.Daemons {
		n.Cut(d.Node, m.cluster.Etcd.Node)
		for _, other := range m.cluster.daemons {
			if other.Machine != m {
				d.Cut(other)
			}
		}
	}
}
