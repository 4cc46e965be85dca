// Package stopcheck decides whether machines can be stopped. It has no clock, no goroutine and no I/O.
//
// Invariant: if Check has no reasons, then without those machines and the ones that are away, each copyset and etcd that
// had a voter on them keeps a majority that is up to date, a metaserver remains, and each of their hosts keeps a path.
// For a copyset with two replicas, a current one takes the place of the majority.
// Only recent reports count as evidence for that, so missing knowledge is always a reason.
package stopcheck

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The ids of reasons.
const (
	CopysetQuorum  = "copyset-quorum"
	CopysetChange  = "copyset-change"
	EtcdQuorum     = "etcd-quorum"
	EtcdChange     = "etcd-change"
	LastMetaserver = "last-metaserver"
	LastPath       = "last-path"
	Unknown        = "unknown"
)

// reportMax is the age up to which a report counts. Daemons send one every second.
const reportMax = 3 * time.Second

// Reason is a reason not to stop.
type Reason struct {
	ID string
	// Text is a sentence.
	Text   string
	Remedy action.Remedy
	// Temporary is true if the reason is expected to end by itself.
	Temporary bool
	// Inherent is true if the reason would hold even if everything were healthy.
	Inherent bool
	// CatchUp is true if the reason ends when a replica has caught up.
	CatchUp bool
}

func (r Reason) String() string { return r.Text + " " + r.Remedy.Plain() }

// Daemon is what is known of any daemon.
type Daemon struct {
	// Name is for messages, such as "chunkserver 3".
	Name string
	// Machine is the name of its machine or, if it has none, the host of its address.
	Machine string
	// Down is true if it is known not to work.
	Down bool
	// Last is the time of its last sign of life, or zero.
	Last time.Time
}

// Gateway is a gateway with its hosts.
type Gateway struct {
	Daemon
	State *metav1.Gateway
	// Sessions are the last that are known, also while it is down. Current is true if they are from a recent report.
	Sessions []*metav1.Session
	Current  bool
}

// EtcdMember is a member of etcd. It is Down unless it has caught up with the leader.
type EtcdMember struct {
	Daemon
	Learner bool
}

// Cluster is the state of the cluster at one moment.
type Cluster struct {
	Now time.Time
	// Away has the machines that may stop at any moment, each with the reason, such as "in maintenance".
	Away         map[string]string
	Chunkservers map[layout.ChunkserverID]Daemon
	Copysets     []*placement.CopysetState
	Links        placement.NetworkState
	Gateways     []Gateway
	Metaservers  []Daemon
	Etcd         []EtcdMember
	// EtcdUnknown is true if the members of etcd are not known, and EtcdChanging if one is being added or removed.
	EtcdUnknown, EtcdChanging bool
}

// Options modify a check.
type Options struct {
	// IgnorePaths assumes that the gateways keep serving, as in a handover.
	IgnorePaths bool
	// Since, if set, makes only later reports count. A daemon that was killed before then is thus never relied on.
	Since time.Time
}

// check is the state of one call of Check.
type check struct {
	*Cluster
	o        Options
	machines []string
	out      []Reason
	// oneCopySince is findOneCopySince, computed once.
	oneCopySince func() int64
}

// Check returns the reasons against stopping the machines with these names together.
func Check(c *Cluster, machines []string, o Options) []Reason {
	k := &check{Cluster: c, o: o, machines: machines}
	k.oneCopySince = sync.OnceValue(k.findOneCopySince)
	k.copysets()
	k.etcd()
	k.metaservers()
	if !o.IgnorePaths {
		k.paths()
	}
	return k.out
}

// CheckEach returns the result of Check for each machine alone. It visits a copyset only for the machines that it concerns.
func CheckEach(c *Cluster, machines []string) [][]Reason {
	copysets := map[string][]*placement.CopysetState{}
	for _, s := range c.Copysets {
		for _, machine := range c.machinesOf(s) {
			copysets[machine] = append(copysets[machine], s)
		}
	}

	out := make([][]Reason, len(machines))
	for i, machine := range machines {
		part := *c
		part.Copysets = copysets[machine]
		out[i] = Check(&part, []string{machine}, Options{})
	}
	return out
}

// Daemons returns the names of the daemons on some machines, sorted.
func (c *Cluster) Daemons(machines ...string) (out []string) {
	all := slices.Clone(c.Metaservers)
	for _, d := range c.Chunkservers {
		all = append(all, d)
	}
	for _, g := range c.Gateways {
		all = append(all, g.Daemon)
	}
	for _, m := range c.Etcd {
		all = append(all, m.Daemon)
	}
	for _, d := range all {
		if slices.Contains(machines, d.Machine) {
			out = append(out, d.Name)
		}
	}
	slices.Sort(out)
	return out
}

func (k *check) stops(d Daemon) bool { return slices.Contains(k.machines, d.Machine) }

func (k *check) recent(at time.Time) bool {
	return at.After(k.o.Since) && k.Now.Sub(at) <= reportMax
}

// fault is why something cannot be relied on. The zero value means that it can.
type fault struct {
	// cause completes "because".
	cause  string
	remedy *action.Remedy
	// unknown is true if a report is missing. temporary is as in Reason.
	unknown, temporary bool
}

// fault returns why a daemon on a machine that stays cannot be relied on.
func (k *check) fault(d Daemon) fault {
	switch away := k.Away[d.Machine]; {
	case away != "":
		return fault{cause: d.Machine + " is " + away, remedy: finishRemedy}
	case d.Down:
		return fault{cause: fmt.Sprintf("%s on %s is not working", d.Name, d.Machine), remedy: repairRemedy}
	case !k.recent(d.Last):
		return silent(d)
	}
	return fault{}
}

func silent(d Daemon) fault {
	return fault{cause: fmt.Sprintf("%s on %s has not reported just now", d.Name, d.Machine), remedy: waitRemedy, unknown: true, temporary: true}
}

// add adds the reason that subject would lose something because of f.
func (k *check) add(id, subject, loss string, f fault) {
	would := "would"
	if f.unknown {
		id = Unknown
		would = "might"
	}
	k.out = append(k.out, Reason{
		ID: id, Text: fmt.Sprintf("%s %s %s, because %s.", subject, would, loss, f.cause), Remedy: *f.remedy, Temporary: f.temporary,
		CatchUp: f.remedy == catchUpRemedy,
	})
}

// etcd checks the quorum of etcd.
func (k *check) etcd() {
	if k.EtcdUnknown {
		k.add(EtcdQuorum, "Etcd", "lose its quorum", fault{"the state of its members is not known yet", waitRemedy, true, true})
		return
	}
	if !slices.ContainsFunc(k.Etcd, func(m EtcdMember) bool { return k.stops(m.Daemon) }) {
		return
	}
	if k.EtcdChanging {
		k.out = append(k.out, Reason{ID: EtcdChange, Text: "The members of etcd are changing.", Remedy: *waitRemedy, Temporary: true})
	}
	voters, staying := 0, 0
	var faults []fault
	for _, m := range k.Etcd {
		if m.Learner {
			continue
		}
		voters++
		if k.stops(m.Daemon) {
			continue
		}
		staying++
		if f := k.fault(m.Daemon); f != (fault{}) {
			faults = append(faults, f)
		}
	}
	if staying == voters || staying-len(faults) > voters/2 {
		return
	}
	if staying <= voters/2 {
		k.out = append(k.out, Reason{
			ID: EtcdQuorum, Inherent: true,
			Text:   fmt.Sprintf("Etcd would lose its quorum, because %d of %s would remain.", staying, format.Counted(voters, "voter")),
			Remedy: k.fewerOr(action.Format("Give the cluster three machines with the role metaserver (%s).", action.MachineToken)),
		})
	}
	for _, f := range faults {
		k.add(EtcdQuorum, "Etcd", "lose its quorum", f)
	}
}

// metaservers checks that one remains.
func (k *check) metaservers() {
	others := slices.DeleteFunc(slices.Clone(k.Metaservers), k.stops)
	if len(others) == len(k.Metaservers) || slices.ContainsFunc(others, func(d Daemon) bool { return k.fault(d) == fault{} }) {
		return
	}
	if len(others) == 0 {
		k.out = append(k.out, Reason{
			ID: LastMetaserver, Inherent: true, Text: "The cluster would have no metaserver, because no other machine runs one.",
			Remedy: k.fewerOr(action.Format("Add a machine with the role metaserver (%s).", action.MachineToken)),
		})
	}
	for _, d := range others {
		k.add(LastMetaserver, "The cluster", "have no metaserver", k.fault(d))
	}
}

// listMax bounds the items that a reason lists.
const listMax = 5

// list formats items as "Host a" or "7 hosts (a, b, c, d, e, …)".
func list(noun string, items []string) string {
	if len(items) == 1 {
		return strings.ToUpper(noun[:1]) + noun[1:] + " " + items[0]
	}
	shown := strings.Join(items[:min(len(items), listMax)], ", ")
	if len(items) > listMax {
		shown += ", …"
	}
	return fmt.Sprintf("%s (%s)", format.Counted(len(items), noun), shown)
}
