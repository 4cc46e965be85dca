package etcdcontacts

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
)

// The simulator's model of machines that run the real Ledger. Its checks use what has really happened, and no counts.

// roundsToKnow is the number of rounds after which the package comment promises that a copy is recognized.
const roundsToKnow = 3

// disk is what a machine keeps through a power cut, and what a copy takes back.
type disk struct {
	name string
	// members is the membership, and version the number of its changes.
	members []string
	version int
	// contacts are never modified.
	contacts *metav1.EtcdContacts
	// oldRelease is set while the machine runs a release without counts.
	oldRelease bool

	// origins are the copies from which the member was restored.
	origins []*machineCopy
	// outlived has the copies of whose originals it has learned, and usedCopies those with which it has worked.
	outlived, usedCopies map[*machineCopy]bool
	// required is set once it has stored that downgrades have ended, and stopped once it has stored that it was restored.
	required, stopped bool
}

func (d disk) clone() disk {
	d.origins = slices.Clone(d.origins)
	d.outlived = maps.Clone(d.outlived)
	d.usedCopies = maps.Clone(d.usedCopies)
	return d
}

type machine struct {
	disk
	// ledger is nil while the machine is off.
	ledger *Ledger
	// restores counts how often its member was restored.
	restores int
	// inbox has reports that are still on their way to it.
	inbox []*metav1.EtcdState
}

// machineCopy is a backup or a VM snapshot.
type machineCopy struct {
	of       *machine
	restores int
	disk     disk
	// memory is nil unless the copy resumes the process.
	memory *Ledger
	// metSince has the members that the original has met afterwards.
	metSince map[string]bool
	// overtaken is set if members that were already connected have shared what they know of it.
	overtaken bool
}

func (c *machineCopy) originalRuns() bool {
	return c.of.name == c.disk.name && c.of.restores == c.restores
}

func cloneLedger(l *Ledger) *Ledger {
	clone := NewLedger(l.stored)
	clone.mu.contacts = proto.CloneOf(l.mu.contacts)
	clone.mu.met = maps.Clone(l.mu.met)
	return clone
}

type world struct {
	*rand.Rand
	machines []*machine
	copies   []*machineCopy
	// connected has the open raft connections, in both directions.
	connected map[[2]*machine]bool
	// victims are the machines that are copied. With several, one may take back the evidence against another.
	victims []*machine
	names   int
	// finished is set once the feature level is raised, and copyWasAdmitted once a restored member got past a check.
	finished, copyWasAdmitted bool

	history []string
	// seen counts what has happened, to show that the checks have had something to check.
	seen map[string]int
}

// violation is the panic that ends a run.
type violation string

func (w *world) logf(format string, operands ...any) {
	w.history = append(w.history, fmt.Sprintf(format, operands...))
}

func (w *world) fail(format string, operands ...any) {
	panic(violation(fmt.Sprintf(format, operands...)))
}

func (w *world) newDisk() disk {
	w.names++
	return disk{name: fmt.Sprint("m", w.names), outlived: map[*machineCopy]bool{}, usedCopies: map[*machineCopy]bool{}}
}

func (m *machine) state() *metav1.EtcdState {
	s := &metav1.EtcdState{Self: &metav1.EtcdPeer{Name: m.name}, Phase: etcdwire.Member, ClusterId: 1}
	for _, name := range m.members {
		s.Members = append(s.Members, &metav1.EtcdPeer{Name: name})
	}
	return s
}

func (m *machine) report() *metav1.EtcdState {
	if m.oldRelease {
		return m.state()
	}
	return m.ledger.Report(m.state())
}

func (m *machine) isOn() bool     { return m.ledger != nil }
func (m *machine) isHonest() bool { return len(m.origins) == 0 }

func (w *world) cutPower(m *machine) {
	m.ledger = nil
	m.inbox = nil
	w.disconnect(m)
}

func (w *world) disconnect(m *machine) {
	maps.DeleteFunc(w.connected, func(pair [2]*machine, _ bool) bool { return pair[0] == m || pair[1] == m })
}

func (w *world) boot(m *machine) {
	w.cutPower(m)
	m.ledger = NewLedger(m.contacts)
	if m.stopped && !m.ledger.Restored() {
		w.fail("%s has forgotten that it was restored", m.name)
	}
}

// deliver gives a report to a machine, and returns its refusal.
func (w *world) deliver(to *machine, report *metav1.EtcdState) error {
	if to.oldRelease {
		return nil
	}
	from := slices.IndexFunc(w.machines, func(m *machine) bool { return m.name == nameOf(report) })
	connected := from >= 0 && w.connected[[2]*machine{to, w.machines[from]}]
	refusal := to.ledger.Meet(to.state(), report, connected)

	if to.ledger.Restored() && to.isHonest() {
		w.fail("the honest member %s is set aside after a report of %s", to.name, nameOf(report))
	}
	if to.ledger.Restored() {
		w.disconnect(to)
	}
	if refusal != nil {
		return refusal
	}

	w.copyWasAdmitted = w.copyWasAdmitted || !to.isHonest() || from >= 0 && !w.machines[from].isHonest()
	for _, c := range w.copies {
		if c.of == to && c.originalRuns() {
			c.metSince[nameOf(report)] = true
		}
		betweenOthers := c.of != to && c.disk.name != nameOf(report)
		c.overtaken = c.overtaken || connected && betweenOthers && !c.originalRuns()
	}
	return nil
}

// connect is the handshake of a raft connection from a to b. It reports whether the connection is opened.
func (w *world) connect(a, b *machine) bool {
	wasConnected := w.connected[[2]*machine{a, b}]
	refusal := errors.Join(w.deliver(b, a.report()), w.deliver(a, b.report()))
	if refusal != nil {
		w.checkRefusal(a, b, refusal)
		return false
	}

	w.checkAdmission(a, b, wasConnected)
	w.checkAdmission(b, a, wasConnected)
	w.connected[[2]*machine{a, b}] = true
	w.connected[[2]*machine{b, a}] = true
	if a.version < b.version {
		a, b = b, a
	}
	b.members, b.version = a.members, a.version
	return true
}

func (w *world) checkRefusal(a, b *machine, refusal error) {
	switch {
	case !a.isHonest() || !b.isHonest():
		w.seen["refused copies"]++
	case errors.Is(refusal, errDiverged) && w.copyWasAdmitted && !w.connected[[2]*machine{a, b}]:
		w.seen["different histories"]++
	default:
		w.fail("the honest members %s and %s are not connected: %v", a.name, b.name, refusal)
	}
}

func (w *world) checkAdmission(judge, m *machine, wasConnected bool) {
	canJudge := len(w.victims) == 1 && !judge.oldRelease
	if !canJudge {
		return
	}

	mayBeDowngraded := m.oldRelease && !judge.required
	for _, c := range m.origins {
		if judge.outlived[c] && !mayBeDowngraded {
			w.fail("%s admits a copy of %s, whose original it has outlived", judge.name, m.name)
		}
	}

	for c := range m.usedCopies {
		isRemembered := slices.Contains(judge.members, c.disk.name) && slices.Contains(m.members, c.disk.name)
		if judge.outlived[c] && isRemembered && c.of.restores == 1 && !c.overtaken && !wasConnected && !m.oldRelease {
			w.fail("%s admits %s, which has another history with a copy of %s", judge.name, m.name, c.disk.name)
		}
	}
}

// endRound ends a round without a fault.
func (w *world) endRound(m *machine) {
	if m.oldRelease {
		return
	}
	_ = m.ledger.EndRound(m.state(), func(c *metav1.EtcdContacts) error { // the store does not fail
		m.contacts = proto.CloneOf(c)
		return nil
	})
	m.required = m.ledger.mu.contacts.GetRequired()
	m.stopped = m.ledger.Restored()
}

// work lets some machines run together for roundsToKnow rounds, and notes what they must then know.
func (w *world) work(group []*machine) {
	steady := map[[2]*machine]int{}
	for range roundsToKnow {
		for i, a := range group {
			for _, b := range group[:i] {
				counts := !a.oldRelease && !b.oldRelease && slices.Contains(a.members, b.name) && slices.Contains(b.members, a.name)
				if w.connect(a, b) && counts {
					steady[[2]*machine{a, b}]++
					steady[[2]*machine{b, a}]++
				}
			}
		}
		for _, m := range group {
			w.endRound(m)
		}
	}

	for _, m := range group {
		for _, partner := range group {
			if steady[[2]*machine{m, partner}] == roundsToKnow {
				w.learn(m, partner)
			}
		}
	}
}

// learn notes what m knows after it has worked with partner.
func (w *world) learn(m, partner *machine) {
	for _, c := range w.copies {
		if c.of == m {
			continue
		}
		sawOriginal := c.of == partner && c.originalRuns()
		m.outlived[c] = m.outlived[c] || sawOriginal || partner.outlived[c]
		if slices.Contains(partner.origins, c) && !c.metSince[m.name] {
			m.usedCopies[c] = true
		}
	}
}
