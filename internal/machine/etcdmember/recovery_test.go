package etcdmember

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// TestRecoveryExceedsKnownGenerations: only a daemon without a running member knows of an earlier recovery, whose clock was ahead
// of this one. The members of that recovery must not replace the new cluster when they return.
func TestRecoveryExceedsKnownGenerations(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	earlier := &metav1.EtcdState{
		Self: &metav1.EtcdPeer{Name: etcdwire.NewName()}, Phase: etcdwire.Joining, ClusterId: 2,
		Generation: time.Now().AddDate(1, 0, 0).UnixMilli(),
	}

	for _, empty := range []bool{false, true} {
		n := s.node()
		if empty {
			n.start().in(etcdwire.Idle)
		} else {
			s.check(Found(n.Dir))
			n.start().put("1")
			n.loseQuorum()
		}
		_, err := etcdwire.Call(t.Context(), s.id, n.Address, &metav1.EtcdRequest{From: earlier})
		s.check(err)

		n.recover(&metav1.EtcdRecovery{Apply: true, Empty: empty}, "")
		got, err := etcdwire.Call(t.Context(), s.id, n.Address, &metav1.EtcdRequest{Restored: n.name()})
		s.check(err)
		if !replaces(got, earlier) {
			t.Errorf("empty %v: the generation is %d, and that of the earlier recovery %d", empty, got.GetGeneration(), earlier.GetGeneration())
		}
	}
}

// loseQuorum gives the only member a second voter, which fails.
func (n *node) loseQuorum() {
	other := n.s.node().start()
	n.add(other)
	n.promote(other)
	n.s.await("two voters", func(context.Context) error {
		if members := n.in(etcdwire.Member).GetMembers(); len(etcdwire.Voters(members)) != 2 {
			return fmt.Errorf("%v", members)
		}
		return nil
	})
	other.kill()
}

// TestRestoredVoterOfTwoMachines: the only voter is restored and works on while the learner is off. When the learner returns, the
// voter stops. The steps in the status keep what the voter has stored since.
func TestRestoredVoterOfTwoMachines(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	s := newSite(t)
	a := s.founder()
	b := s.node().start()
	a.put("1")
	a.add(b)
	nameA, nameB := a.name(), b.name()
	a.kill()
	backup := t.TempDir()
	s.check(os.CopyFS(filepath.Join(backup, memberDir), os.DirFS(filepath.Join(a.Dir, memberDir))))
	a.start()
	b.awaitMemory(nameA, countOf(s.storedContacts(backup), nameA, nameB))

	b.kill()
	a.kill()
	s.check(os.RemoveAll(filepath.Join(a.Dir, memberDir)))
	s.check(os.Rename(filepath.Join(backup, memberDir), filepath.Join(a.Dir, memberDir)))
	a.start().put("2")
	b.start()
	a.in(etcdwire.Stale)
	a.recover(&metav1.EtcdRecovery{}, "run ashlar recover there")

	b.kill()
	a.recover(&metav1.EtcdRecovery{Apply: true}, "")
	b.start()
	a.add(b)
	b.holds("1 2")
}
