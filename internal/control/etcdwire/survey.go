package etcdwire

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// AskMax is how long a daemon may take to report its state.
const AskMax = 2 * time.Second

// Ask sends a request to all addresses concurrently, and returns the states of the managed daemons that respond.
func Ask(ctx context.Context, id *trust.Identity, addresses []string, q *metav1.EtcdRequest) []*metav1.EtcdState {
	ctx, cancel := context.WithTimeout(ctx, AskMax)
	defer cancel()
	addresses = distinct(addresses)
	states := make([]*metav1.EtcdState, len(addresses))
	var wg sync.WaitGroup
	for i, address := range addresses {
		wg.Go(func() { states[i], _ = Call(ctx, id, address, q) })
	}
	wg.Wait()
	return slices.DeleteFunc(states, func(s *metav1.EtcdState) bool { return s.GetPhase() == Unmanaged })
}

func distinct(addresses []string) []string {
	return slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(addresses))), func(a string) bool { return a == "" })
}

// Rotation spreads the requests to many addresses over several rounds. The zero value is usable.
type Rotation struct{ last string }

// Next returns all addresses in always, and the next n of the others.
func (r *Rotation) Next(always, others []string, n int) []string {
	others = slices.DeleteFunc(distinct(others), func(a string) bool { return slices.Contains(always, a) })
	from, _ := slices.BinarySearch(others, r.last+"\x00")
	out := slices.Clone(always)
	for i := range min(n, len(others)) {
		r.last = others[(from+i)%len(others)]
		out = append(out, r.last)
	}
	return out
}

// Addresses returns the known addresses of members.
func Addresses(members []*metav1.EtcdPeer) (out []string) {
	for _, m := range members {
		if m.GetAddress() != "" {
			out = append(out, m.GetAddress())
		}
	}
	return out
}

// Voters returns the members that are not learners.
func Voters(members []*metav1.EtcdPeer) []*metav1.EtcdPeer {
	return slices.DeleteFunc(slices.Clone(members), (*metav1.EtcdPeer).GetLearner)
}

// Find returns the member with the given name, or nil.
func Find(members []*metav1.EtcdPeer, name string) *metav1.EtcdPeer {
	if i := slices.IndexFunc(members, func(m *metav1.EtcdPeer) bool { return m.GetName() == name }); i >= 0 {
		return members[i]
	}
	return nil
}

// TakesPart reports whether a daemon runs a member, or is about to.
func TakesPart(s *metav1.EtcdState) bool { return s.GetPhase() == Member || s.GetPhase() == Joining }

// SameCluster reports whether two daemons take part in the same etcd cluster.
func SameCluster(a, b *metav1.EtcdState) bool {
	return TakesPart(a) && TakesPart(b) && a.GetClusterId() == b.GetClusterId()
}

// Leads reports whether a daemon's member is the leader. A leader steps down when it loses its quorum.
func Leads(s *metav1.EtcdState) bool {
	return s.GetPhase() == Member && s.GetLeader() != 0 && s.GetLeader() == s.GetSelf().GetId()
}

// Newest returns the state of the member that knows most: the most advanced one of the highest generation. It returns
// nil if no daemon runs a member.
func Newest(states []*metav1.EtcdState) (best *metav1.EtcdState) {
	for _, s := range states {
		if s.GetPhase() == Member && (best == nil || compare(s, best) > 0) {
			best = s
		}
	}
	return best
}

func compare(a, b *metav1.EtcdState) int {
	if a.GetClusterId() == b.GetClusterId() {
		return cmp.Compare(a.GetAppliedIndex(), b.GetAppliedIndex())
	}
	return cmp.Or(cmp.Compare(a.GetGeneration(), b.GetGeneration()), cmp.Compare(len(a.GetMembers()), len(b.GetMembers())),
		cmp.Compare(a.GetClusterId(), b.GetClusterId()))
}

// Running returns the state of the daemon that runs the named member, or nil.
func Running(states []*metav1.EtcdState, name string) *metav1.EtcdState {
	for _, s := range states {
		if s.GetSelf().GetName() == name && s.GetPhase() == Member {
			return s
		}
	}
	return nil
}

// Machines returns the sorted names of the members' machines, for a message.
func Machines(members []*metav1.EtcdPeer) string {
	var names []string
	for _, m := range members {
		names = append(names, cmp.Or(m.GetMachine(), m.GetAddress(), "an unknown machine"))
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}
