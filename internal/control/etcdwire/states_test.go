package etcdwire

import (
	"slices"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func TestRotation(t *testing.T) {
	var r Rotation
	for _, round := range []struct{ others, want string }{
		{"e d c b a a x", "x a b"},
		{"e d c b a", "x c d"},
		{"e c b a", "x e a"}, // the last one is gone
		{"c", "x c"},
		{"", "x"},
	} {
		if got := strings.Join(r.Next([]string{"x"}, strings.Split(round.others, " "), 2), " "); got != round.want {
			t.Errorf("of %q: got %q, want %q", round.others, got, round.want)
		}
	}
}

func TestNewest(t *testing.T) {
	two := make([]*metav1.EtcdPeer, 2)
	ascending := []*metav1.EtcdState{
		{Phase: Member, ClusterId: 9, Generation: Unrestored, AppliedIndex: 900, Members: two},
		{Phase: Member, ClusterId: 8, AppliedIndex: 800},
		{Phase: Member, ClusterId: 6, AppliedIndex: 700, Members: two},
		{Phase: Member, ClusterId: 7, AppliedIndex: 600, Members: two},
		{Phase: Member, ClusterId: 1, Generation: 1, AppliedIndex: 1, Members: two},
		{Phase: Member, ClusterId: 1, Generation: 1, AppliedIndex: 2},
	}
	stale := &metav1.EtcdState{Phase: Stale, Generation: 5}
	if got := Newest([]*metav1.EtcdState{stale}); got != nil {
		t.Errorf("without a member: %v", got)
	}
	for i, want := range ascending {
		states := append(slices.Clone(ascending[:i+1]), stale)
		for range 2 {
			if got := Newest(states); got != want {
				t.Errorf("got %v, want %v", got, want)
			}
			slices.Reverse(states)
		}
	}
}

func TestMembers(t *testing.T) {
	members := []*metav1.EtcdPeer{{Name: "a", Id: 1, Address: "a:1", Learner: true}, {Name: "b", Id: 2, Address: "b:1", Machine: "m"}, {Name: "c"}}
	if got := Voters(members); !slices.Equal(got, members[1:]) || members[0].GetName() != "a" {
		t.Errorf("the voters of %v are %v", members, got)
	}
	if got := Addresses(members); !slices.Equal(got, []string{"a:1", "b:1"}) {
		t.Errorf("the addresses are %q", got)
	}
	if got := Machines(members); got != "a:1, an unknown machine, m" {
		t.Errorf("the machines are %s", got)
	}
	if Find(members, "b") != members[1] || Find(members, "d") != nil {
		t.Error("Find returns the wrong member")
	}
	leader := &metav1.EtcdState{Phase: Member, Self: members[1], Leader: 2}
	others := []*metav1.EtcdState{
		{Phase: Stale, Self: members[1], Leader: 2}, {Phase: Member, Self: members[0], Leader: 2}, {Phase: Member, Self: members[2]},
	}
	if !Leads(leader) || slices.ContainsFunc(others, Leads) {
		t.Error("Leads names the wrong member")
	}
	if Running(others, "b") != nil || Running(append(others, leader), "b") != leader {
		t.Error("Running returns the wrong daemon")
	}
}
