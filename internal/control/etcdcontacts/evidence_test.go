package etcdcontacts

import (
	"slices"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
)

// threeMembers returns a world in which m1, m2 and m3 have worked together.
func threeMembers() (w *world, m1, m2, m3 *machine) {
	w = &world{connected: map[[2]*machine]bool{}, seen: map[string]int{}}
	for range 3 {
		m := &machine{disk: w.newDisk()}
		m.members = []string{"m1", "m2", "m3"}
		w.boot(m)
		w.machines = append(w.machines, m)
	}
	w.work(w.machines)
	return w, w.machines[0], w.machines[1], w.machines[2]
}

func (w *world) goBack(m *machine, to disk) {
	m.disk = to
	m.origins = []*machineCopy{{of: m}}
	w.boot(m)
}

func expectExcluded(t *testing.T, w *world, restored, diverged []string) {
	t.Helper()
	var states []*metav1.EtcdState
	for _, m := range w.machines {
		states = append(states, m.report())
	}
	usable, excluded := Usable(states)
	named := func(p *metav1.EtcdPeer, name string) bool { return p.GetName() == name }
	if !slices.EqualFunc(excluded.Restored, restored, named) || !slices.EqualFunc(excluded.Diverged, diverged, named) ||
		len(usable)+len(restored)+len(diverged) != len(states) {
		t.Errorf("%d are usable, and these are excluded: %v", len(usable), excluded)
	}
}

// TestCopyThatNobodyKnew: m3 is copied while m2 is off. The copy and m2 then work without m1, which returns.
func TestCopyThatNobodyKnew(t *testing.T) {
	w, m1, m2, m3 := threeMembers()
	w.cutPower(m2)
	copied := m3.clone()
	w.work([]*machine{m1, m3})

	w.cutPower(m1)
	w.goBack(m3, copied)
	w.boot(m2)
	w.work([]*machine{m2, m3})

	w.boot(m1)
	w.work(w.machines)
	if len(w.connected) > 0 {
		t.Errorf("%d members are connected", len(w.connected))
	}
	expectExcluded(t, w, []string{"m3"}, []string{"m2"})
}

func TestCopyFromBeforeTheUpgrade(t *testing.T) {
	w, m1, _, m3 := threeMembers()
	m3.oldRelease = true
	expectExcluded(t, w, nil, nil)
	m1.ledger.Require()
	expectExcluded(t, w, []string{"m3"}, nil)
}

// TestCopyFromBeforeTheJoin: the copy has the name of a voter, and no log. Nothing else would replace it.
func TestCopyFromBeforeTheJoin(t *testing.T) {
	_, m1, _, _ := threeMembers()
	for name, want := range map[string]metav1.EtcdPhase{"m3": etcdwire.Stale, "another": etcdwire.Idle} {
		idle := &metav1.EtcdState{Phase: etcdwire.Idle, Self: &metav1.EtcdPeer{Name: name}}
		l := NewLedger(nil)
		if err := l.Meet(idle, m1.report(), false); err == nil || l.Report(idle).GetPhase() != want {
			t.Errorf("%s: got %v, %v", name, err, l.Report(idle))
		}
	}
}
