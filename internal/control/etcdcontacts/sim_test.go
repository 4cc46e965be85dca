package etcdcontacts

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

const (
	simSeeds = 150
	simSteps = 80
	// longTime is a number of rounds that exceeds what any member of a run can be ahead of a copy.
	longTime = 60
)

// events are drawn by their weights. Each gets a random machine.
var events = []struct {
	weight int
	happen func(*world, *machine)
}{
	{16, (*world).workTogether},
	{8, (*world).shakeHands},
	{10, (*world).toggle},
	{2, (*world).blackout},
	{4, (*world).loseConnections},
	{5, (*world).delayReport},
	{5, (*world).failStore},
	{1, (*world).runAlone},
	{6, (*world).takeCopy},
	{4, (*world).restoreAny},
	{1, (*world).revertQuickly},
	{4, (*world).replace},
	{1, (*world).changeRelease},
}

func pick[T any](w *world, from []T) T { return from[w.IntN(len(from))] }

func (w *world) running() []*machine {
	return slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return !m.isOn() })
}

func (w *world) workTogether(cutOff *machine) {
	group := w.running()
	if w.IntN(3) == 0 {
		w.disconnect(cutOff)
		group = slices.DeleteFunc(group, func(m *machine) bool { return m == cutOff })
	}
	w.Shuffle(len(group), func(i, j int) { group[i], group[j] = group[j], group[i] })

	var names []string
	for _, m := range group {
		names = append(names, m.name)
	}
	w.logf("%v work together", names)
	w.work(group)
}

// shakeHands leaves two machines in the middle of a round.
func (w *world) shakeHands(m *machine) {
	other := pick(w, w.machines)
	if m.isOn() && other.isOn() && m != other {
		w.logf("%s meets %s", m.name, other.name)
		w.connect(m, other)
	}
}

func (w *world) toggle(m *machine) {
	if m.isOn() {
		w.logf("%s loses its power", m.name)
		w.cutPower(m)
		return
	}
	w.logf("%s boots", m.name)
	w.boot(m)
}

func (w *world) blackout(*machine) {
	w.logf("all lose their power, and boot")
	for _, m := range w.machines {
		w.boot(m)
	}
}

func (w *world) loseConnections(m *machine) {
	w.logf("%s loses its connections", m.name)
	w.disconnect(m)
}

// delayReport delivers the reports that were on their way to a machine, and sends it another.
func (w *world) delayReport(to *machine) {
	from := pick(w, w.machines)
	if !to.isOn() || !from.isOn() || from == to {
		return
	}
	w.logf("%s gets %d late reports, and %s sends it another", to.name, len(to.inbox), from.name)
	for _, report := range to.inbox {
		_ = w.deliver(to, report) // a refusal costs only that connection
	}
	to.inbox = []*metav1.EtcdState{from.report()}
}

// failStore ends a round on a full disk or in a power cut. Meanwhile the member is in contact with another one.
func (w *world) failStore(m *machine) {
	other := pick(w, w.machines)
	if !m.isOn() || !other.isOn() || m == other || m.oldRelease {
		return
	}
	isWritten, losesPower := w.IntN(2) == 0, w.IntN(2) == 0
	w.logf("%s meets %s, and its store fails (written: %v, power cut: %v)", m.name, other.name, isWritten, losesPower)

	w.connect(m, other)
	_ = m.ledger.EndRound(m.state(), func(c *metav1.EtcdContacts) error { // it returns this error
		w.connect(m, other)
		if isWritten {
			m.contacts = proto.CloneOf(c)
		}
		return errors.New("not durable")
	})
	w.connect(m, other)
	if losesPower {
		w.cutPower(m)
	}
}

func (w *world) runAlone(m *machine) {
	w.logf("%s runs alone for a long time, with reboots", m.name)
	w.disconnect(m)
	for range longTime {
		if !m.isOn() || w.IntN(8) == 0 {
			w.boot(m)
		}
		w.endRound(m)
	}
}

func (w *world) takeCopy(*machine) {
	if len(w.victims) == 0 {
		return
	}
	m := pick(w, w.victims)
	c := &machineCopy{of: m, restores: m.restores, disk: m.clone(), metSince: map[string]bool{}}
	if m.isOn() && w.IntN(2) == 0 {
		c.memory = cloneLedger(m.ledger)
	}
	w.logf("copy %d is made of %s (memory: %v)", len(w.copies), m.name, c.memory != nil)
	w.copies = append(w.copies, c)
}

func (w *world) restoreAny(*machine) {
	if len(w.copies) == 0 {
		return
	}
	c := pick(w, w.copies)
	w.restore(c)
	if w.IntN(3) == 0 {
		w.runAlone(c.of)
	}
}

// revertQuickly restores a copy before the others have shared what they know of its original.
func (w *world) revertQuickly(*machine) {
	if len(w.victims) == 0 {
		return
	}
	w.takeCopy(nil)
	c := w.copies[len(w.copies)-1]
	oneRound := func() {
		if other := pick(w, w.machines); other != c.of && other.isOn() && c.of.isOn() {
			w.logf("%s has one round with %s", c.of.name, other.name)
			w.connect(c.of, other)
			w.endRound(c.of)
			w.connect(c.of, other)
		}
	}

	oneRound()
	w.restore(c)
	oneRound()
}

func (w *world) restore(c *machineCopy) {
	m := c.of
	if c.disk.name != m.name { // etcd itself refuses a member that was removed
		return
	}
	w.logf("%s is restored from copy %d", m.name, slices.Index(w.copies, c))

	m.disk = c.disk.clone()
	m.origins = append(m.origins, c)
	m.restores++
	w.boot(m)
	if c.memory != nil {
		m.ledger = cloneLedger(c.memory)
	}
}

// replace gives a machine a new member. Rarely, it does that so often that the others drop former members.
func (w *world) replace(m *machine) {
	newest := slices.MaxFunc(w.machines, func(a, b *machine) int { return cmp.Compare(a.version, b.version) })
	if newest == m || !newest.isOn() || !newest.isHonest() || !slices.Contains(newest.members, m.name) {
		return
	}
	times := 1
	if w.IntN(25) == 0 {
		times = partnersMax + 2
	}
	w.logf("%s replaces %s, %d times", newest.name, m.name, times)

	for range times {
		old := m.name
		*m = machine{disk: w.newDisk()}
		newest.members = append(slices.DeleteFunc(slices.Clone(newest.members), func(name string) bool { return name == old }), m.name)
		newest.version++
		m.members, m.version = newest.members, newest.version
		w.boot(m)
		w.connect(m, newest)
		w.endRound(newest)
	}
	if known(newest.report(), newest.name).GetDropped() > 0 {
		w.seen["dropped partners"]++
	}
}

// changeRelease upgrades or downgrades a machine, or raises the feature level.
func (w *world) changeRelease(m *machine) {
	hasOldRelease := slices.ContainsFunc(w.machines, func(m *machine) bool { return m.oldRelease && m.isHonest() })
	if !hasOldRelease && w.IntN(2) == 0 || w.finished {
		w.logf("the feature level is raised")
		w.finished = true
		for _, m := range w.running() {
			m.ledger.Require()
		}
		return
	}
	m.oldRelease = !m.oldRelease
	w.logf("%s changes its release (old: %v)", m.name, m.oldRelease)
	w.boot(m)
}

func newWorld(seed uint64, seen map[string]int) *world {
	w := &world{Rand: rand.New(rand.NewPCG(seed, 0)), connected: map[[2]*machine]bool{}, seen: seen}
	var members []string
	for range 3 + w.IntN(4)/3 {
		m := &machine{disk: w.newDisk()}
		w.machines = append(w.machines, m)
		members = append(members, m.name)
	}
	for _, m := range w.machines {
		m.members = members
		w.boot(m)
	}

	switch w.IntN(6) {
	case 0: // only ordinary events
	case 1:
		w.victims = w.machines
	case 2: // a copy from before the upgrade
		w.victims = w.machines[:1]
		victim := w.victims[0]
		victim.oldRelease = true
		w.takeCopy(nil)
		victim.oldRelease = false
	default:
		w.victims = w.machines[:1]
	}
	return w
}

// run returns the first violation, or "".
func (w *world) run() (found violation) {
	defer func() {
		switch cause := recover().(type) {
		case nil:
		case violation:
			found = cause
		default:
			panic(cause)
		}
	}()

	var draws []func(*world, *machine)
	for _, e := range events {
		draws = append(draws, slices.Repeat([]func(*world, *machine){e.happen}, e.weight)...)
	}
	for range simSteps {
		pick(w, draws)(w, pick(w, w.machines))
	}
	return ""
}

// TestSim draws power cuts, full disks, late reports, replacements, changes of the release, and machines that are restored
// from copies of their disks or of their memory. SIM_SEED is the first seed.
func TestSim(t *testing.T) {
	first, err := strconv.ParseUint(cmp.Or(os.Getenv("SIM_SEED"), "1"), 10, 64)
	if err != nil {
		t.Fatal(err)
	}

	seen := map[string]int{}
	for seed := first; seed < first+simSeeds; seed++ {
		w := newWorld(seed, seen)
		if found := w.run(); found != "" {
			t.Fatalf("%s\nSIM_SEED=%d: %s", strings.Join(w.history, "\n"), seed, found)
		}
	}

	t.Log(seen)
	for _, what := range []string{"refused copies", "different histories", "dropped partners"} {
		if first == 1 && seen[what] == 0 {
			t.Errorf("no seed has had %s", what)
		}
	}
}
