package etcdcontacts

import (
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
)

func nameOf(s *metav1.EtcdState) string { return s.GetSelf().GetName() }

// known returns the counts that a state has of a member, or nil.
func known(s *metav1.EtcdState, member string) *metav1.EtcdCounts {
	return s.GetContacts().GetMembers()[member]
}

// Outdates reports whether judge remembers a later state of the member that has reported s. Either that member was restored, or
// s has arrived late.
func Outdates(judge, s *metav1.EtcdState) bool {
	mayBeDowngraded := s.GetContacts() == nil && !judge.GetContacts().GetRequired()
	return !mayBeDowngraded && exceeds(known(judge, nameOf(s)), known(s, nameOf(s)))
}

// diverged reports whether two members remember states of a third, of which neither can have followed from the other.
func diverged(a, b *metav1.EtcdState) bool {
	for member, counts := range a.GetContacts().GetMembers() {
		isThird := member != nameOf(a) && member != nameOf(b)
		if isThird && exceeds(counts, known(b, member)) && exceeds(known(b, member), counts) {
			return true
		}
	}
	return false
}

// Restored reports whether s is from a member that was restored to an earlier state. The member says so itself, unless it went
// back to a release that cannot. The states of all members show that.
func Restored(s *metav1.EtcdState, all []*metav1.EtcdState) bool {
	if s.GetContacts() != nil {
		return s.GetContacts().GetRestored()
	}
	return slices.ContainsFunc(all, func(judge *metav1.EtcdState) bool { return Outdates(judge, s) })
}

// Excluded are members that respond, but cannot be part of a quorum.
type Excluded struct {
	// Restored were restored to an earlier state. Diverged have another history than the newest of the remaining members.
	Restored, Diverged []*metav1.EtcdPeer
}

// Has reports whether the named member is excluded.
func (e Excluded) Has(name string) bool {
	return etcdwire.Find(slices.Concat(e.Restored, e.Diverged), name) != nil
}

// Usable returns the states without those of the excluded members.
func Usable(states []*metav1.EtcdState) (usable []*metav1.EtcdState, excluded Excluded) {
	var honest []*metav1.EtcdState
	for _, s := range states {
		if Restored(s, states) {
			excluded.Restored = append(excluded.Restored, s.GetSelf())
		} else {
			honest = append(honest, s)
		}
	}

	newest := etcdwire.Newest(honest)
	for _, s := range honest {
		if diverged(newest, s) {
			excluded.Diverged = append(excluded.Diverged, s.GetSelf())
		} else {
			usable = append(usable, s)
		}
	}
	return usable, excluded
}
