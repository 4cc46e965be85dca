package etcdmember

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
)

// zeroPages overwrites a member's database, except for the two pages that point to the others.
func (n *node) zeroPages() {
	file := filepath.Join(n.Dir, memberDir, "snap", "db")
	content, err := os.ReadFile(file)
	n.s.check(err)
	clear(content[2*os.Getpagesize():])
	n.s.check(os.WriteFile(file, content, 0o600))
}

// crash starts the daemon, and waits until it exits by itself.
func (n *node) crash() {
	n.s.Helper()
	exited := make(chan error, 1)
	cmd := n.start().cmd
	go func() { exited <- cmd.Wait() }()
	select {
	case <-exited:
		n.cmd = nil
	case <-time.After(guard):
		n.s.Fatal("the damaged member does not crash")
	}
}

// TestDamagedMemberIsReplaced: a member that keeps crashing stays while the others have no quorum. Once they have, it
// is set aside, and a new one gets the keys.
func TestDamagedMemberIsReplaced(t *testing.T) {
	long(t)
	t.Parallel()
	a, b, c := newSite(t).three()
	c.holds("1")
	old := c.in(etcdwire.Member).GetSelf()
	b.kill()
	c.kill()
	c.zeroPages()

	for range crashesMax + 1 {
		c.crash()
	}
	if !HasData(c.Dir) {
		t.Fatal("the member was set aside without a quorum of the others")
	}

	b.start().put("2")
	a.holds("1 2")
	if got := c.start().in(etcdwire.Idle); got.GetSelf().GetName() == old.GetName() {
		t.Fatalf("it has kept its name: %v", got)
	}
	for _, file := range []string{"snap/db", crashPrefix + "1"} {
		if kept, _ := filepath.Glob(filepath.Join(c.Dir, removedPrefix+"*", file)); len(kept) != 1 {
			t.Errorf("%s was set aside as %v", file, kept)
		}
	}
	a.add(c)
	c.holds("1 2")
}

func TestOnlyConsecutiveCrashesCount(t *testing.T) {
	s := newSite(t)
	d := directory{t.TempDir(), zap.NewNop()}
	s.check(os.Mkdir(d.join(memberDir), 0o700))
	for i, want := range []int{0, 1, 2, 0, 1, 2, 3, 3, 0, 1} {
		f, err := d.createCrashFile()
		s.check(err)
		if want > 0 {
			_, err = f.WriteString("panic")
			s.check(err)
		}
		s.check(f.Close())
		if got := d.crashes(); got != want {
			t.Fatalf("after start %d: %d crashes, want %d", i, got, want)
		}
	}
}

func TestOthersHaveQuorum(t *testing.T) {
	type peers = []*metav1.EtcdPeer
	type states = []*metav1.EtcdState
	own := &metav1.EtcdPeer{Name: "own", Id: 1}
	a := &metav1.EtcdPeer{Name: "a", Id: 2}
	b := &metav1.EtcdPeer{Name: "b", Id: 3}
	ownLearner := &metav1.EtcdPeer{Name: "own", Id: 1, Learner: true}
	bLearner := &metav1.EtcdPeer{Name: "b", Id: 3, Learner: true}
	three := peers{own, a, b}
	state := func(self *metav1.EtcdPeer, cluster, leader uint64, members peers) *metav1.EtcdState {
		return &metav1.EtcdState{Phase: etcdwire.Member, Self: self, ClusterId: cluster, Leader: leader, Members: members}
	}
	for name, c := range map[string]struct {
		others states
		want   bool
	}{
		"both others follow":       {states{state(a, 7, 2, three), state(b, 7, 2, three)}, true},
		"a learner of one voter":   {states{state(a, 7, 2, peers{ownLearner, a})}, true},
		"nobody responds":          {nil, false},
		"only the leader responds": {states{state(a, 7, 2, three), state(a, 7, 2, three)}, false},
		"one has no leader":        {states{state(a, 7, 2, three), state(b, 7, 0, three)}, false},
		"both follow this member":  {states{state(a, 7, 1, three), state(b, 7, 1, three)}, false},
		"a copy of this member":    {states{state(a, 7, 2, three), state(own, 7, 2, three)}, false},
		"another cluster":          {states{state(a, 8, 2, three), state(b, 8, 2, three)}, false},
		"one of two voters":        {states{state(a, 7, 2, peers{own, a, bLearner}), state(bLearner, 7, 2, nil)}, false},
	} {
		if got := othersHaveQuorum(state(own, 7, 0, three), c.others); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
