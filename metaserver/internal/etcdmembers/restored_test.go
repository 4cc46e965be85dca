package etcdmembers

import (
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
)

// threeVoters returns an observation of a, b and c, which follow a. Each remembers that all have had five contacts.
func threeVoters() *observation {
	o := &observation{cluster: 1, removed: func(string) bool { return false }}
	for i, name := range []string{"a", "b", "c"} {
		o.members = append(o.members, &metav1.EtcdPeer{Name: name, Id: uint64(i + 1), MachineId: name, Address: name})
		o.machines = append(o.machines, Machine{ID: name})
	}
	for _, self := range o.members {
		contacts := &metav1.EtcdContacts{Members: map[string]*metav1.EtcdCounts{}}
		for i, m := range o.members {
			partner := o.members[(i+1)%len(o.members)].GetName()
			contacts.Members[m.GetName()] = &metav1.EtcdCounts{Partners: []*metav1.EtcdPartner{{Name: partner, Count: 5}}}
		}
		o.states = append(o.states, &metav1.EtcdState{Self: self, Phase: etcdwire.Member, ClusterId: 1, Leader: 1, Members: o.members, Contacts: contacts})
	}
	return o
}

func TestRestoredMemberIsReplaced(t *testing.T) {
	for name, c := range map[string]struct {
		change   func(a, c *metav1.EtcdState)
		replaced bool
	}{
		"it says so":      {func(_, c *metav1.EtcdState) { c.Phase, c.Contacts.Restored = etcdwire.Stale, true }, true},
		"it has 0.6.0":    {func(a, c *metav1.EtcdState) { a.Contacts.Required, c.Contacts = true, nil }, true},
		"a downgrade":     {func(_, c *metav1.EtcdState) { c.Contacts = nil }, false},
		"its report lags": {func(_, c *metav1.EtcdState) { c.Contacts.Members["c"].Partners[0].Count-- }, false},
	} {
		o := threeVoters()
		c.change(o.states[0], o.states[2])
		want := Step{}
		if c.replaced {
			want = Step{Remove, "c"}
		}
		if got := Decide(new(observer).view(o)); got != want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

// TestRestoredLeaderRetiresNobody: a copy from when a was the only voter has a quorum by itself, and lacks the later members.
func TestRestoredLeaderRetiresNobody(t *testing.T) {
	o := threeVoters()
	o.members = o.members[:1]
	if got := o.requests(new(observer).view(o)); len(got) != 2 {
		t.Errorf("after their removal: got %v", got)
	}
	o.states[0].Contacts = &metav1.EtcdContacts{}
	if got := o.requests(new(observer).view(o)); len(got) != 0 {
		t.Errorf("after its restore: got %v", got)
	}
}
