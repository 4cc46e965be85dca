package etcdmember

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// countOf returns how often a member has met a partner, according to some contacts.
func countOf(contacts *metav1.EtcdContacts, member, partner string) uint64 {
	for _, p := range contacts.GetMembers()[member].GetPartners() {
		if p.GetName() == partner {
			return p.GetCount()
		}
	}
	return 0
}

func (n *node) name() string { return n.in(etcdwire.Member).GetSelf().GetName() }

func (s *site) storedContacts(dir string) *metav1.EtcdContacts {
	contacts, err := directory{dir, zap.NewNop()}.loadContacts()
	s.check(err)
	return contacts
}

// awaitMemory waits until n has stored that another member has met it more often than a number.
func (n *node) awaitMemory(member string, above uint64) {
	n.s.Helper()
	self := n.name()
	n.s.await("a stored count", func(context.Context) error {
		if count := countOf(n.s.storedContacts(n.Dir), member, self); count <= above {
			return fmt.Errorf("it is %d", count)
		}
		return nil
	})
}

// TestRestoredMemberHasNoVote: c is restored from a copy that has the same keys as b. The two must not continue without the
// key that only a has now.
func TestRestoredMemberHasNoVote(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	s := newSite(t)
	a, b, c := s.three()
	nameB, nameC := b.name(), c.name()
	c.kill()
	backup := t.TempDir()
	s.check(os.CopyFS(filepath.Join(backup, memberDir), os.DirFS(filepath.Join(c.Dir, memberDir))))
	c.start()
	b.awaitMemory(nameC, countOf(s.storedContacts(backup), nameC, nameB))

	b.kill()
	a.put("2")
	a.kill()
	c.kill()
	s.check(os.RemoveAll(filepath.Join(c.Dir, memberDir)))
	s.check(os.Rename(filepath.Join(backup, memberDir), filepath.Join(c.Dir, memberDir)))

	c.start().in(etcdwire.Member) // alone, it cannot know
	b.start()
	c.in(etcdwire.Stale)
	s.await("the stored conclusion", func(context.Context) error {
		if contacts := s.storedContacts(c.Dir); !contacts.GetRestored() {
			return fmt.Errorf("%v", contacts)
		}
		return nil
	})
	if got := b.in(etcdwire.Member); got.GetLeader() != 0 {
		t.Errorf("b has a leader: %v", got)
	}
	c.recover(&metav1.EtcdRecovery{}, "has more recent metadata")
	b.recover(&metav1.EtcdRecovery{}, "")

	b.kill()
	c.kill()
	c.start().in(etcdwire.Stale)
	c.recover(&metav1.EtcdRecovery{}, "") // it is the last resort

	a.start()
	b.start().holds("1 2")
	_, err := etcdwire.Call(t.Context(), s.id, c.Address, &metav1.EtcdRequest{Retire: nameC})
	s.check(err)
	a.add(c)
	c.holds("1 2")
}

// TestEachConnectionIsChecked: a snapshot with memory resumes a process that is past its start. The test sends what such a process
// would send, and then what it would get.
func TestEachConnectionIsChecked(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	s := newSite(t)
	a := s.founder()
	b := s.node().start()
	a.put("1")
	a.add(b)
	nameA := a.name()
	earlier := b.in(etcdwire.Member)
	nameB := earlier.GetSelf().GetName()
	a.awaitMemory(nameB, countOf(earlier.GetContacts(), nameB, nameA))
	connect := func(to *node, q *metav1.EtcdRequest, refused bool) {
		t.Helper()
		q.Connect = to.name()
		_, err := etcdwire.Call(t.Context(), s.id, to.Address, q)
		if refused != (err != nil) || refused && !strings.Contains(err.Error(), "restored to an earlier state") {
			t.Fatalf("%v: got %v", q, err)
		}
	}

	connect(a, &metav1.EtcdRequest{From: earlier}, true)
	earlier.Contacts = nil // as from release 0.6.0
	connect(a, &metav1.EtcdRequest{From: earlier}, false)
	_, err := etcdwire.Call(t.Context(), s.id, a.Address, &metav1.EtcdRequest{RequireContacts: true})
	s.check(err)
	connect(a, &metav1.EtcdRequest{From: earlier}, true)
	a.put("2")
	b.holds("1 2") // a late report sets nobody aside

	later := a.in(etcdwire.Member)
	later.GetContacts().GetMembers()[nameB].GetPartners()[0].Count += 100
	connect(b, &metav1.EtcdRequest{From: later}, true)
	b.in(etcdwire.Stale)
	a.put("3")
}

// TestOrdinaryEventsSetNobodyAside: a member is off while the others count, and then all are killed.
func TestOrdinaryEventsSetNobodyAside(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	s := newSite(t)
	a, b, c := s.three()
	nameA, nameB, nameC := a.name(), b.name(), c.name()
	a.awaitMemory(nameC, 0)

	c.kill()
	a.awaitMemory(nameB, countOf(b.in(etcdwire.Member).GetContacts(), nameB, nameA))
	a.kill()
	b.kill()
	c.start()
	a.start().put("2")
	b.start()

	for _, n := range []*node{a, b, c} {
		n.holds("1 2")
		n.in(etcdwire.Member)
	}
}
