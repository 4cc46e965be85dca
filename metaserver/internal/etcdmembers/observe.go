package etcdmembers

import (
	"cmp"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/etcdcontacts"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
)

const (
	// lagMax is the number of raft entries by which a healthy member may lag.
	lagMax = 500
	// unknownMax is how long a member may be down if its machine is neither registered nor removed, as after a
	// metadata restore. No administrator could remove that machine.
	unknownMax = 2 * time.Minute
	// recoveredShown is how long a recovery is reported.
	recoveredShown = 7 * 24 * time.Hour
)

// Machine is a registered machine.
type Machine struct {
	ID, Name, Zone string
	// Offer is the address of its etcd daemon if it has reported one recently, and otherwise empty.
	Offer   string
	Leaving bool
	// Expected and Draining are as in Member.
	Expected, Draining bool
}

// observation is what one round has learned. The states are older than the membership, so a member that a state names
// and the membership lacks has been removed.
type observation struct {
	now time.Time
	// states are from the daemons that have responded.
	states []*metav1.EtcdState
	// cluster and members are from a linearizable read. The members have only names, ids and Learner.
	cluster uint64
	members []*metav1.EtcdPeer
	// machines are oldest first. local is the id of this one.
	machines []Machine
	removed  func(machine string) bool
	local    string
}

// observer turns observations into Views. It remembers only times, and what it knows of members that do not respond.
type observer struct {
	known map[string]*metav1.EtcdPeer
	// down is when each unhealthy member was first seen so, and pair when there were first two voters.
	down map[string]time.Time
	pair time.Time
	// failed is when each machine's learner was last stuck.
	failed map[string]time.Time
}

// leader returns the state of the leader, or nil.
func (o *observation) leader() *metav1.EtcdState {
	i := slices.IndexFunc(o.states, func(s *metav1.EtcdState) bool { return etcdwire.Leads(s) && s.GetClusterId() == o.cluster })
	if i < 0 {
		return nil
	}
	return o.states[i]
}

func (o *observation) machine(id string) (Machine, bool) {
	if i := slices.IndexFunc(o.machines, func(m Machine) bool { return m.ID == id }); i >= 0 {
		return o.machines[i], true
	}
	return Machine{}, false
}

// own returns the state of the daemon that has a member's directory and may run it, or nil.
func (o *observation) own(name string) *metav1.EtcdState {
	for _, s := range o.states {
		if s.GetSelf().GetName() == name && s.GetPhase() != etcdwire.Stale && !etcdcontacts.Restored(s, o.states) {
			return s
		}
	}
	return nil
}

// view returns the View of an observation that has a leader.
func (b *observer) view(o *observation) *View {
	v := &View{Machines: len(o.machines), At: o.now}
	known := map[string]*metav1.EtcdPeer{}
	down := map[string]time.Time{}
	for _, e := range o.members {
		known[e.GetName()] = b.locate(o, e.GetName())
		m := o.member(e, known[e.GetName()])
		if !m.Healthy {
			down[m.Name] = cmp.Or(b.down[m.Name], o.now)
			m.Down = o.now.Sub(down[m.Name])
		}
		if _, registered := o.machine(m.Machine); !registered && m.Down >= unknownMax {
			m.Gone = true
		}
		if m.Learner && m.Down >= learnerMax {
			if b.failed == nil {
				b.failed = map[string]time.Time{}
			}
			b.failed[m.Machine] = o.now
		}
		v.Members = append(v.Members, m)
	}
	b.known, b.down = known, down
	b.pair = cmp.Or(b.pair, o.now)
	if len(v.voters()) != 2 {
		b.pair = time.Time{}
	} else {
		v.Pair = o.now.Sub(b.pair)
	}
	if at := time.UnixMilli(o.leader().GetGeneration()); o.leader().GetGeneration() > 0 && o.now.Sub(at).Abs() < recoveredShown {
		v.Recovered = at
	}
	v.Spares = o.spares(v)
	slices.SortStableFunc(v.Spares, func(x, y Spare) int { return b.failed[x.Machine].Compare(b.failed[y.Machine]) })
	return v
}

// locate returns a member's machine and address: from its daemon, else from the leader, else from any other source.
func (b *observer) locate(o *observation, name string) *metav1.EtcdPeer {
	if s := o.own(name); s != nil {
		return s.GetSelf()
	}
	for _, s := range append([]*metav1.EtcdState{o.leader()}, o.states...) {
		if p := etcdwire.Find(s.GetMembers(), name); p.GetMachineId() != "" {
			return p
		}
	}
	return b.known[name]
}

func (o *observation) member(e, at *metav1.EtcdPeer) Member {
	leader := o.leader()
	s := o.own(e.GetName())
	machine, _ := o.machine(at.GetMachineId())
	m := Member{
		Name: e.GetName(), ID: e.GetId(), Learner: e.GetLearner(), Leader: e.GetId() == leader.GetLeader(),
		Machine: at.GetMachineId(), MachineName: cmp.Or(machine.Name, at.GetMachine()), Address: at.GetAddress(), Zone: machine.Zone,
		Expected: machine.Expected, Draining: machine.Draining, Sync: time.Duration(s.GetSyncMs()) * time.Millisecond,
	}
	m.Healthy = s.GetPhase() == etcdwire.Member && s.GetSelf().GetId() == m.ID && s.GetLeader() == leader.GetLeader() &&
		s.GetAppliedIndex()+lagMax >= leader.GetAppliedIndex()
	if m.Machine == "" {
		return m
	}
	m.Local = m.Machine == o.local
	m.Responds = slices.ContainsFunc(o.states, func(s *metav1.EtcdState) bool { return s.GetSelf().GetMachineId() == m.Machine })
	m.Gone = machine.Leaving || o.removed(m.Machine) || m.Responds && s == nil // its daemon has another directory
	return m
}

func (o *observation) spares(v *View) (out []Spare) {
	for _, m := range o.machines {
		if m.Offer == "" || m.Leaving || m.Expected || m.Draining || o.removed(m.ID) || slices.ContainsFunc(v.Members, func(e Member) bool { return e.Machine == m.ID }) {
			continue
		}
		if i := slices.IndexFunc(o.states, func(s *metav1.EtcdState) bool {
			return s.GetSelf().GetMachineId() == m.ID && s.GetPhase() == etcdwire.Idle
		}); i >= 0 {
			out = append(out, Spare{Name: o.states[i].GetSelf().GetName(), Machine: m.ID, Zone: m.Zone})
		}
	}
	return out
}

// requests returns what to send to the daemons, by address: assignments for learners that have not started, and the
// retirement of directories that are not in the membership.
func (o *observation) requests(v *View) map[string]*metav1.EtcdRequest {
	out := map[string]*metav1.EtcdRequest{}
	generation := o.leader().GetGeneration()
	self := o.leader().GetSelf()
	if generation == etcdwire.Unrestored { // a term has begun, so it has the metadata
		return map[string]*metav1.EtcdRequest{self.GetAddress(): {Restored: self.GetName()}}
	}
	var members []*metav1.EtcdPeer
	for _, m := range v.Members {
		members = append(members, &metav1.EtcdPeer{
			Name: m.Name, Id: m.ID, Learner: m.Learner, MachineId: m.Machine, Machine: m.MachineName, Address: m.Address,
		})
	}
	for _, s := range o.states {
		name, address := s.GetSelf().GetName(), s.GetSelf().GetAddress()
		switch m, phase := etcdwire.Find(members, name), s.GetPhase(); {
		case etcdcontacts.Outdates(s, o.leader()):
			// The leader may be a copy from when it was the only voter. Its membership then lacks the members that came later.
		case phase == etcdwire.Stale, m == nil && phase == etcdwire.Joining,
			m == nil && phase == etcdwire.Member && (s.GetClusterId() == o.cluster || s.GetGeneration() <= generation):
			out[address] = &metav1.EtcdRequest{Retire: name}
		case m.GetLearner() && phase != etcdwire.Member:
			out[address] = &metav1.EtcdRequest{Join: &metav1.EtcdAssignment{Name: name, ClusterId: o.cluster, Generation: generation, Members: members}}
		}
	}
	return out
}
