package etcdclient

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
)

// running returns the states of the given machines. In members, a * marks a learner.
func running(members, machines string) (states []*metav1.EtcdState) {
	var all []*metav1.EtcdPeer
	for _, m := range strings.Fields(members) {
		name, learner := strings.CutSuffix(m, "*")
		all = append(all, &metav1.EtcdPeer{Name: name, Machine: name, Address: name + ":1", Learner: learner})
	}
	for i, m := range strings.Fields(machines) {
		states = append(states, &metav1.EtcdState{Self: etcdwire.Find(all, m), Phase: etcdwire.Member, Members: all, AppliedIndex: uint64(i)})
	}
	return states
}

func TestNoQuorum(t *testing.T) {
	for _, c := range []struct {
		members, machines string
		early             bool
		want, survivor    string
	}{
		{"a b c", "b", true, "bring back at least 1 of the machines a, c", "b"},
		{"a b* c*", "b c", true, "bring back a", "c"},
		{"a b c", "a b", false, "can reach each other", "b"},
		{"a b c", "", false, "no etcd member responds", ""},
	} {
		states := running(c.members, c.machines)
		var lacking *QuorumError
		err := noQuorum(etcdwire.Newest(states), states, true)
		if !errors.As(err, &lacking) || !strings.Contains(err.Error(), c.want) || lacking.Survivor != c.survivor {
			t.Errorf("%+v: got %#v", c, err)
		}
		if got := noQuorum(etcdwire.Newest(states), states, false); (got != nil) != c.early {
			t.Errorf("%+v: at first, got %v", c, got)
		}
	}
}

// TestRestoredMember: a restored voter is named as the cause, and not as a machine to start. A restored learner is no cause.
func TestRestoredMember(t *testing.T) {
	for members, restored := range map[string][]string{"a b c": {"c"}, "a b* c*": nil} {
		states := running(members, "b c")
		states[1].Phase = etcdwire.Stale
		states[1].Contacts = &metav1.EtcdContacts{Restored: true}
		e, _ := errors.AsType[*QuorumError](noQuorum(states[0], states, false))
		if e == nil || !slices.Equal(e.Restored, restored) || !slices.Equal(e.Missing, []string{"a"}) || e.Needed != 1 || e.Survivor != "b" {
			t.Errorf("%s: got %#v", members, e)
		}
	}
}

// TestVoterAddresses: no learner, a moved voter at its new address, and no daemon that has taken a voter's address.
func TestVoterAddresses(t *testing.T) {
	states := append(running("a b c d e*", "a e"),
		&metav1.EtcdState{Self: &metav1.EtcdPeer{Name: "b", Address: "b:2"}, Phase: etcdwire.Member},
		&metav1.EtcdState{Self: &metav1.EtcdPeer{Name: "other", Address: "c:1"}, Phase: etcdwire.Member, ClusterId: 7})
	if got := voterAddresses(states[0], states); !slices.Equal(got, []string{"a:1", "b:2", "d:1"}) {
		t.Errorf("got %v", got)
	}
}

// TestUseKeepsTheCurrentMember: a change of the voters does not move calls to a member that may be down.
func TestUseKeepsTheCurrentMember(t *testing.T) {
	a := "127.0.0.1:1"
	b := "127.0.0.1:2"
	c := "127.0.0.1:3"
	m := must(New(Options{Endpoints: []string{b}, Log: zap.NewNop()}))(t)
	defer m.Close()
	first := m.Current()
	m.use([]string{a, b, c})
	if m.Current() != first {
		t.Error("the calls have moved")
	}
	m.use(nil)
	if len(m.Endpoints()) != 3 {
		t.Errorf("the endpoints are %v", m.Endpoints())
	}
	m.use([]string{a, c})
	if _, err := first.Get(t.Context(), "key"); !transient(err) || m.Current() == first {
		t.Errorf("a call to the former voter returns %v", err)
	}
}
