package metaserver

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdmembers"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// offerMax is how long a machine's offer to run an etcd member lasts. Machines report once a second.
const offerMax = 5 * time.Second

// newEtcdMembers returns the term's controller of the built-in etcd. It must not run before the term is open.
func (t *term) newEtcdMembers(valid func() bool, l level.Level) *etcdmembers.Controller {
	return etcdmembers.New(etcdmembers.Options{
		Etcd: t.s.etcd, Identity: t.s.o.Identity, Log: t.s.log, Machines: t.etcdMachines, Level: l,
		Valid:   func() bool { return valid() && t.hasOwnCluster() },
		Removed: func(machine string) bool { return t.credentials.State().HasRemoved(machine) },
	})
}

// hasOwnCluster reports whether the term's metadata is that of the cluster in this machine's certificate. A metaserver
// that has lost its directory creates another cluster in an empty etcd, and that etcd must not replace any member.
func (t *term) hasOwnCluster() bool {
	cluster := t.topology.Cluster()
	return bytes.Equal(t.s.o.Identity.State().GetClusterId(), cluster[:])
}

// checkEtcd ends the term if the built-in etcd was forced into a new cluster, so that the next term recovers.
func (t *term) checkEtcd(ctx context.Context) error {
	if !t.s.cfg.BuiltinEtcd && !t.s.etcd.Builtin() {
		return nil
	}
	r, err := t.s.etcd.Get(ctx, t.s.prefix(), clientv3.WithCountOnly())
	if err != nil {
		return err
	}
	return t.history.CheckEtcd(ctx, r.Header.GetClusterId())
}

// etcdMachines returns the registered machines, oldest first.
func (t *term) etcdMachines() (out []etcdmembers.Machine) {
	reports := t.inventory.Reports()
	planned := t.maintenance.State()
	byAge := func(a, b *auth.Machine) int { return cmp.Compare(a.JoinedUnixMs, b.JoinedUnixMs) }
	for _, m := range slices.SortedStableFunc(slices.Values(t.credentials.Machines()), byAge) {
		r := reports[m.ID]
		next := etcdmembers.Machine{ID: m.ID, Name: m.Name, Zone: r.GetZone(), Leaving: m.Leaving}
		next.Expected = planned.Expected(m.ID)
		next.Draining = planned.Drains[m.ID] != nil
		if time.Since(r.At) < offerMax {
			next.Offer = r.GetEtcd().GetClientAddress()
		}
		out = append(out, next)
	}
	return out
}
