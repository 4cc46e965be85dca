package etcdcontacts

import (
	"errors"
	"maps"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
)

// The reasons why two members are not connected.
var (
	errStranger = errors.New("the two daemons do not run members of the same etcd cluster")
	errRestored = errors.New("one of the two members was restored to an earlier state")
	errDiverged = errors.New("the two members have different histories, because a third was restored to an earlier state")
)

// Ledger has the contacts of one member's directory. Its methods take that member's state, and do not modify it. They may be
// called concurrently, except that EndRound must not overlap with itself.
type Ledger struct {
	// stored is the content of the directory. Only EndRound uses it.
	stored *metav1.EtcdContacts

	mu struct {
		sync.Mutex
		// contacts has the stored counts of this member, and the newest known ones of the others.
		contacts *metav1.EtcdContacts
		// met has the members that were admitted in this round.
		met map[string]bool
	}
}

// NewLedger continues from the contacts that are durable in a directory. They are nil if it has none.
func NewLedger(stored *metav1.EtcdContacts) *Ledger {
	l := &Ledger{stored: &metav1.EtcdContacts{}}
	proto.Merge(l.stored, stored)
	l.mu.contacts = proto.CloneOf(l.stored)
	l.mu.met = map[string]bool{}
	return l
}

// Restored reports whether the member has found that it was restored to an earlier state. It must never run again.
func (l *Ledger) Restored() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.contacts.GetRestored()
}

// Require notes that no member may be downgraded any more.
func (l *Ledger) Require() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.contacts.Required = true
}

// Report returns a copy of the member's state for others.
func (l *Ledger) Report(own *metav1.EtcdState) *metav1.EtcdState {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.reportLocked(own)
}

func (l *Ledger) reportLocked(own *metav1.EtcdState) *metav1.EtcdState {
	s := proto.CloneOf(own)
	s.Contacts = proto.CloneOf(l.mu.contacts)
	if s.GetContacts().GetRestored() {
		s.Phase = etcdwire.Stale
	}
	return s
}

// Meet takes the report of another daemon. It returns an error if no raft connection to it may be opened. connected means that
// the two are already exchanging raft messages.
func (l *Ledger) Meet(own, other *metav1.EtcdState, connected bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	own = l.reportLocked(own)

	// This holds in every phase, because a copy can be from before the member joined.
	if Outdates(other, own) {
		l.mu.contacts.Restored = true
		return errRestored
	}

	switch {
	case !etcdwire.SameCluster(own, other):
		return errStranger
	case Outdates(own, other):
		return errRestored
	case diverged(own, other) && !connected:
		return errDiverged
	}

	for name, counts := range other.GetContacts().GetMembers() {
		if name != nameOf(own) && isMember(own, name) {
			setCounts(l.mu.contacts, name, merged(known(own, name), counts))
		}
	}

	// A downgraded member does not say what it remembers, so a copy could catch up with that.
	if other.GetContacts() != nil {
		l.mu.met[nameOf(other)] = true
	}
	return nil
}

// EndRound counts the contacts since its last call, and stores what has changed. After an error of store, which has to be
// atomic and durable, the member continues with its previous counts.
func (l *Ledger) EndRound(own *metav1.EtcdState, store func(*metav1.EtcdContacts) error) error {
	next := l.nextRound(own)
	if proto.Equal(next, l.stored) {
		return nil
	}
	if err := store(next); err != nil {
		return err
	}
	l.stored = next

	l.mu.Lock()
	defer l.mu.Unlock()
	if counts := next.GetMembers()[nameOf(own)]; counts != nil {
		setCounts(l.mu.contacts, nameOf(own), proto.CloneOf(counts))
	}
	return nil
}

// nextRound returns the contacts to store, and begins a round.
func (l *Ledger) nextRound(own *metav1.EtcdState) *metav1.EtcdContacts {
	l.mu.Lock()
	defer l.mu.Unlock()
	met := slices.Sorted(maps.Keys(l.mu.met))
	clear(l.mu.met)

	// After the loss of its state file, a member knows neither its name nor the membership until etcd runs.
	self := nameOf(own)
	if !isMember(own, self) || l.mu.contacts.GetRestored() {
		return proto.CloneOf(l.mu.contacts)
	}
	maps.DeleteFunc(l.mu.contacts.GetMembers(), func(name string, _ *metav1.EtcdCounts) bool { return !isMember(own, name) })

	next := proto.CloneOf(l.mu.contacts)
	counts := &metav1.EtcdCounts{}
	proto.Merge(counts, next.GetMembers()[self])
	for _, partner := range met {
		if partner != self && isMember(own, partner) {
			raise(counts, partner)
		}
	}
	dropFormerMembers(counts, func(name string) bool { return isMember(own, name) })
	setCounts(next, self, counts)
	return next
}

func isMember(s *metav1.EtcdState, name string) bool {
	return etcdwire.Find(s.GetMembers(), name) != nil
}

func setCounts(c *metav1.EtcdContacts, member string, counts *metav1.EtcdCounts) {
	if c.GetMembers() == nil {
		c.Members = map[string]*metav1.EtcdCounts{}
	}
	c.Members[member] = counts
}
