// Package addresses compiles the addresses that the active metaserver hands out: those of the metaservers, the etcd
// members and the machines.
//
// They are not in etcd, because they are needed to reach it. Every machine keeps the list in its identity directory. A
// term starts from the list of the metaserver's own machine, and replaces an entry with what its machine reports.
// Therefore:
//
//  1. A machine that is down keeps its entry until it is removed.
//  2. A metadata restore does not bring back old addresses.
//  3. This metaserver's list may be older than that of another machine. Only entries whose machines are reporting are
//     marked as confirmed, and trust.MergeAddresses keeps the newer of any others.
//  4. A machine reports only its own addresses, and those of a metaserver or etcd only if it has the role metaserver.
package addresses

import (
	"context"
	"hash/fnv"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// updateEvery is the interval at which the list is compiled.
	updateEvery = 250 * time.Millisecond
	// metaserversMax bounds the metaservers that a caller is told of, and perMachineMax those of one machine.
	metaserversMax, perMachineMax = 16, 4
)

// Machine is a registered machine with what it is reporting now.
type Machine struct {
	trust.Machine
	// From is the address from which the machine calls.
	From string
	// Report is the report of its supervisor, or nil.
	Report *metav1.ReportMachineRequest
	// Daemons are the names under which its daemons follow the cluster (metav1.FollowRequest).
	Daemons []string
}

// Options configure a List.
type Options struct {
	Log     *zap.Logger
	Cluster [16]byte
	// Identity stores the list. It may be nil.
	Identity *trust.Identity
	// Machines returns all registered machines, sorted by name.
	Machines func() []Machine
	// Running returns the addresses of the running metaservers, the active one first.
	Running func() []string
	// Now is the clock.
	Now func() time.Time
}

// List holds the cluster's addresses during one term. It is safe for concurrent use, and a nil List is empty.
type List struct {
	o    Options
	last atomic.Pointer[compiled]
	mu   sync.Mutex // serializes Update
}

// compiled is an immutable state of a List.
type compiled struct {
	all         *metav1.ClusterAddresses
	metaservers []string
}

// New returns the list of a new term.
func New(o Options) *List {
	l := &List{o: o}
	l.last.Store(&compiled{all: &metav1.ClusterAddresses{ClusterId: o.Cluster[:]}})
	l.Update()
	return l
}

// Run keeps the list current, and stores it on this machine, until ctx is done.
func (l *List) Run(ctx context.Context) error {
	step := func(context.Context) error {
		return l.o.Identity.LearnAddresses(l.Update())
	}
	return metastore.Loop{
		Every: updateEvery, Step: step,
		Log: l.o.Log, Failure: "cannot save the cluster's addresses to disk, retrying",
	}.Run(ctx)
}

// Current returns the list, which the caller must not modify.
func (l *List) Current() *metav1.ClusterAddresses {
	if l == nil {
		return nil
	}
	return l.last.Load().all
}

// Metaservers returns the addresses of the metaservers, including those that are down, the active one first. The caller
// must not modify them.
func (l *List) Metaservers() []string {
	if l == nil {
		return nil
	}
	return l.last.Load().metaservers
}

// Update compiles the list, and returns it like Current.
func (l *List) Update() *metav1.ClusterAddresses {
	if l == nil {
		return nil
	}
	stored := l.o.Identity.Addresses()
	l.mu.Lock()
	defer l.mu.Unlock()
	known := map[string]*metav1.MachineAddresses{}
	for _, e := range trust.MergeAddresses(stored, l.Current(), nil).GetMachines() {
		known[e.GetId()] = e
	}
	running := l.o.Running()
	next := &metav1.ClusterAddresses{ClusterId: l.o.Cluster[:], Metaservers: running[:min(len(running), metaserversMax)]}
	for _, m := range l.o.Machines() {
		next.Machines = append(next.Machines, l.entry(&m, known[m.ID]))
	}
	next.Version = version(next)
	all := trust.MetaserverAddresses(next)
	l.last.Store(&compiled{next, slices.Clip(all[:min(len(all), metaserversMax)])})
	return next
}

// version returns the checksum of a list. It is never 0, which stands for no list.
func version(a *metav1.ClusterAddresses) uint64 {
	text, _ := proto.MarshalOptions{Deterministic: true}.Marshal(a) // all strings come from protobuf or JSON, so they are UTF-8
	sum := fnv.New64a()
	_, _ = sum.Write(text) // it never fails
	return max(sum.Sum64(), 1)
}

// entry returns the entry of a machine. old is the previous one, or nil.
func (l *List) entry(m *Machine, old *metav1.MachineAddresses) *metav1.MachineAddresses {
	if old == nil {
		old = &metav1.MachineAddresses{Address: m.From}
	}
	e := &metav1.MachineAddresses{Address: old.GetAddress(), Metaservers: old.GetMetaservers(), Etcd: old.GetEtcd()}
	switch running := metaserversOf(m); {
	case m.Report != nil:
		e.Address = m.Report.GetAddress()
		e.Metaservers = running
		e.Etcd = ""
		e.Confirmed = true
		if m.Has(trust.Metaserver) {
			e.Etcd = m.Report.GetEtcd().GetClientAddress()
		}
	case len(running) > 0 && e.GetEtcd() == "": // started by hand; otherwise the supervisor is about to report
		e.Address = hostOf(running[0])
		e.Metaservers = withNeighbors(running, old.GetMetaservers())
		e.Confirmed = true
	case len(m.Daemons) > 0 && len(e.GetMetaservers()) == 0 && old.GetChangedUnixMs() == 0:
		e.Address = m.From
	}
	e.Id = m.ID
	e.Name = m.Name
	e.ChangedUnixMs = old.GetChangedUnixMs()
	if e.GetConfirmed() && (e.GetAddress() != old.GetAddress() || e.GetEtcd() != old.GetEtcd() || !slices.Equal(e.GetMetaservers(), old.GetMetaservers())) {
		e.ChangedUnixMs = max(old.GetChangedUnixMs()+1, l.o.Now().UnixMilli())
		l.o.Log.Info("learned the addresses of a machine", zap.String("machine", m.Name), zap.String("address", e.GetAddress()),
			zap.Strings("metaservers", e.GetMetaservers()), zap.String("etcd", e.GetEtcd()))
	}
	return e
}

// metaserversOf returns the sorted addresses of the metaservers that a machine is reporting.
func metaserversOf(m *Machine) (out []string) {
	if !m.Has(trust.Metaserver) {
		return nil
	}
	for _, d := range m.Report.GetDaemons() {
		if d.GetRole() == string(trust.Metaserver) {
			out = append(out, d.GetAddress())
		}
	}
	if len(out) == 0 {
		for _, name := range m.Daemons {
			if address, ok := strings.CutPrefix(name, "metaserver "); ok {
				out = append(out, address)
			}
		}
	}
	out = slices.DeleteFunc(out, func(address string) bool { return hostOf(address) == "" })
	slices.Sort(out)
	return out[:min(len(out), perMachineMax)]
}

// withNeighbors adds the known metaservers that are down to the running ones of a machine, unless the machine has moved
// away from their host.
func withNeighbors(running, known []string) []string {
	out := slices.Clone(running)
	for _, address := range known {
		here := slices.ContainsFunc(running, func(r string) bool { return hostOf(r) == hostOf(address) })
		if here && len(out) < perMachineMax && !slices.Contains(out, address) {
			out = append(out, address)
		}
	}
	slices.Sort(out)
	return out
}

// hostOf returns the host of HOST:PORT, or "" if address has another form.
func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return host
}
