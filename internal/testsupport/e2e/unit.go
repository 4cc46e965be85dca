package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator/peer"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
)

// Unit names a logical unit that a test may erase.
type Unit struct {
	Portal  string
	Target  string
	LUN     uint16
	Volume  string // its name, empty for an oracle
	Cluster *cluster.Cluster
}

// URL returns the address of the unit for libiscsi and QEMU.
func (u Unit) URL() string { return fmt.Sprintf("iscsi://%s/%s/%d", u.Portal, u.Target, u.LUN) }

// CreateUnit makes a volume and a target named after the test, and exports one with the other. allow are the
// arguments of "target allow" after the IQN; without any, every initiator may log in.
func CreateUnit(t *testing.T, cl *cluster.Cluster, size string, allow ...string) Unit {
	t.Helper()
	name := strings.ToLower(strings.NewReplacer("/", "-", "_", "-").Replace(strings.TrimPrefix(t.Name(), "Test")))
	u := Unit{Portal: cl.Portals[0], Target: "iqn.2026-11.dev.ashlar.test:" + name, Volume: name, Cluster: cl}
	if len(allow) == 0 {
		allow = []string{"--initiator", "*"}
	}
	Admin(t, cl, "volume", "create", name, "--size", size)
	Admin(t, cl, "target", "create", u.Target)
	Admin(t, cl, "target", "map", u.Target, "--lun", "0", "--volume", name)
	Admin(t, cl, append([]string{"target", "allow", u.Target}, allow...)...)
	return u
}

// NamedUnit creates a volume of 64 MiB with a target of its own, for all initiators.
func NamedUnit(t *testing.T, cl *cluster.Cluster, name string) Unit {
	t.Helper()
	u := Unit{Portal: cl.Portals[0], Target: "iqn.2026-11.dev.ashlar.test:" + name, Volume: name, Cluster: cl}
	Admin(t, cl, "volume", "create", name, "--size", "64MiB")
	Admin(t, cl, "target", "create", u.Target)
	Admin(t, cl, "target", "map", u.Target, "--lun", "0", "--volume", name)
	Admin(t, cl, "target", "allow", u.Target, "--initiator", "*")
	return u
}

// Login logs in with the initiator that replies to pings by itself.
func (u Unit) Login(t *testing.T, name string) *initiator.Session {
	t.Helper()
	s, _, err := Login(t, u.Portal, u.Target, "iqn.2026-11.dev.ashlar.test:"+name, u.LUN)
	Must(t, err)
	t.Cleanup(s.Close)
	return s
}

// Dial connects the wire initiator.
func (u Unit) Dial(t *testing.T) *peer.Peer {
	t.Helper()
	p := (&peer.Target{Portal: u.Portal, Name: u.Target, Initiator: "iqn.2026-11.dev.ashlar.test:wire"}).Dial(t)
	p.Timeout = ToolMax
	return p
}

// Wire logs in with the wire initiator.
func (u Unit) Wire(t *testing.T, keys ...string) *peer.Peer {
	t.Helper()
	p := u.Dial(t)
	p.Enter(keys...)
	p.MustReady()
	return p
}

// Client is a client of a unit.
func Client(u Unit, name string) *load.Client {
	return load.NewClient(initiator.Config{
		Target: u.Target, LUN: u.LUN, Name: "iqn.2026-11.dev.ashlar.test:" + name,
	}, u.Portal)
}

// Login logs in at one gateway and asks for the capacity of a LUN.
func Login(t *testing.T, portal, target, name string, lun uint16) (*initiator.Session, uint64, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), ToolMax)
	defer cancel()
	s, err := initiator.Dial(ctx, initiator.Config{Portal: portal, Target: target, LUN: lun, Name: name})
	if err != nil {
		return nil, 0, err
	}
	if err = s.Ready(ctx); err == nil {
		var blocks uint64
		var lb int
		if blocks, lb, err = s.Capacity(ctx); err == nil {
			return s, blocks * uint64(lb), nil
		}
	}
	s.Close()
	return nil, 0, err
}

// DemoSession logs in to a portal and takes the unit attentions of a new session.
func DemoSession(ctx context.Context, t *testing.T, cl *cluster.Cluster, portal, name string) *initiator.Session {
	t.Helper()
	s, err := initiator.Dial(ctx, initiator.Config{
		Portal: portal, Target: cl.Target, LUN: cl.LUN, Name: "iqn.2026-11.dev.ashlar.test:" + name,
	})
	Must(t, err)
	t.Cleanup(s.Close)
	Must(t, s.Ready(ctx))
	return s
}

// DemoClient is a client of the cluster's demo unit.
func DemoClient(cl *cluster.Cluster, name string, portals ...string) *load.Client {
	return load.NewClient(initiator.Config{
		Target: cl.Target, LUN: cl.LUN, Name: "iqn.2026-11.dev.ashlar.test:" + name,
	}, portals...)
}
