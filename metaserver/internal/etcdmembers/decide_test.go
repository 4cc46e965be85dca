package etcdmembers

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
)

// parse reads members as NAME/ZONE with flags: l learner, L leader and local, d down, s stuck, g gone, e expected to be
// down, r being drained. +NAME/ZONE is a spare, and "pair" means that two voters have waited long enough.
func parse(text string) *View {
	v := &View{}
	for _, word := range strings.Fields(text) {
		f := append(strings.Split(word, "/"), "", "")
		has := func(flag string) bool { return strings.Contains(f[2], flag) }
		switch {
		case word == "pair":
			v.Pair = pairMax
		case word[0] == '+':
			v.Spares = append(v.Spares, Spare{Name: f[0][1:], Machine: f[0][1:], Zone: f[1]})
		default:
			m := Member{Name: f[0], Machine: f[0], Zone: f[1], Learner: has("l"), Leader: has("L"), Local: has("L"), Gone: has("g")}
			m.Expected, m.Draining = has("e"), has("r")
			m.Healthy = !has("d") && !has("s")
			if has("s") {
				m.Down = learnerMax
			}
			v.Members = append(v.Members, m)
		}
	}
	return v
}

func TestDecide(t *testing.T) {
	for view, want := range map[string]string{
		"a/1/L":                     "wait ",
		"a/1/L +b/1 +c/2":           "add c",
		"a/1/L b/2/l":               "wait ",
		"a/1/L b/2/l c/3/ld":        "wait ",
		"a/1/L b/2/l c/3/l":         "promote b",
		"a/1/L b/2 c/3/l":           "promote c",
		"a/1/L b/2 c/3 +d/4":        "wait ",
		"a/1/L b/2 c/3/s +d/4":      "wait ",
		"a/1/L b/2 c/3/dg":          "remove c",
		"a/1/Lg b/2 c/3":            "lead b",
		"a/1/L b/2/g c/3/d +d/4":    "add d",
		"a/1/L b/2/g c/3/d d/4/l":   "promote d",
		"a/1/L b/2/g c/3/dg":        "remove c",
		"a/1/Lg":                    "wait ",
		"a/1/Lg b/2/l":              "promote b",
		"a/1/Lg b/2/ld":             "wait ",
		"a/1/L b/2":                 "wait ",
		"a/1/L b/2 pair":            "remove b",
		"a/1/L b/2 +c/3 pair":       "add c",
		"a/1/L b/2/l c/3/ls":        "wait ",
		"a/1/L b/2/l c/3/ls +d/4":   "remove c",
		"a/1/L b/1 c/2 +d/2":        "wait ",
		"a/1/L b/1 c/2 +d/3":        "add d",
		"a/1/L b/1 c/2 d/3/l":       "promote d",
		"a/1/L b/1 c/2 d/3":         "remove b",
		"a/1/L b/1 c/2/d d/3/l":     "remove d",
		"a/1/L b/2 c/3/d d/3":       "remove c",
		"a/1/Lg b/2/lg c/3/lg +d/4": "remove b",
		"a/1/Le b/2/d c/3":          "lead c",
		"a/1/Le b/2/e c/3/e":        "wait ",
		"a/1/Le b/2/l":              "wait ",
		"a/1/L b/2/l c/3/lse +d/4":  "wait ",
		"a/1/L b/1/e c/2 +d/3":      "wait ",
		"a/1/L b/2/de c/3 d/4":      "remove b",
		"a/1/L b/2/e c/3/dg +d/4":   "remove c",
		"a/1/L b/2/e +d/4":          "add d",
		"a/1/L b/2/r c/3":           "wait ",
		"a/1/L b/2/r c/3 +d/3":      "add d",
		"a/1/L b/2/r c/3 d/3/ld":    "wait ",
		"a/1/L b/2/r c/3 d/3/l":     "promote d",
		"a/1/L b/2/r c/3 d/3":       "remove b",
		"a/1/Lr b/2 c/3":            "lead b",
		"a/1/Lr b/2/l":              "promote b",
		"a/1/r b/2/L":               "remove a",
	} {
		if s := Decide(parse(view)); fmt.Sprint(s.Action, " ", s.Name) != want {
			t.Errorf("%s: got %v %s, want %s", view, s.Action, s.Name, want)
		}
	}
}

func TestNeeded(t *testing.T) {
	for view, want := range map[string]bool{ // is the machine a needed?
		"a/1/L": true, "a/1/L +b/2": false, "a/1/L b/2/l": false, "a/1/L b/2/ld": true, "a/1/L b/2": false,
		"a/1 b/2/L c/3": false, "a/1 b/2/L c/3/d": true, "a/1/d b/2/L c/3": false, "a/1 b/2/L c/3/dg": false,
		"a/1/l b/2/L": false, "a/1/l b/2/Lg": true, "b/2/Lg +a/1": true, "b/2/L +a/1": false,
	} {
		if got, _ := parse(view).Needed("a"); got != want {
			t.Errorf("%s: got %v", view, got)
		}
	}
}

// host is a machine of the model, with its daemon.
type host struct {
	Machine
	up, removed bool
	// name, phase and id describe its directory.
	name  string
	phase metav1.EtcdPhase
	id    uint64
}

// world models etcd's membership, the daemons, and the removal of machines.
type world struct {
	*testing.T
	rand    *rand.Rand
	now     time.Time
	next    uint64
	hosts   []*host
	members []*metav1.EtcdPeer
	leader  uint64
	// started has the members that have ever had a log.
	started  map[uint64]bool
	observer observer
	view     *View
	trace    []string
}

func (w *world) log(format string, args ...any) {
	w.trace = append(w.trace, fmt.Sprintf(format, args...))
}

func (w *world) fail(format string, args ...any) {
	w.Fatalf("%s\n%s\n%+v", strings.Join(w.trace[max(0, len(w.trace)-30):], "\n"), fmt.Sprintf(format, args...), w.view)
}

func (w *world) wipe(h *host) {
	w.next++
	h.name = fmt.Sprintf("%s-%d", h.ID, w.next)
	h.phase = etcdwire.Idle
	h.id = 0
}

func (w *world) addHost() *host {
	id := fmt.Sprint("m", len(w.hosts)+1)
	h := &host{Machine: Machine{ID: id, Name: id, Zone: fmt.Sprint("z", w.rand.IntN(4)), Offer: id}, up: true}
	w.wipe(h)
	w.hosts = append(w.hosts, h)
	return h
}

// running returns the host that runs a member, or nil.
func (w *world) running(m *metav1.EtcdPeer) *host {
	for _, h := range w.hosts {
		if h.up && !h.removed && h.phase == etcdwire.Member && h.id == m.GetId() {
			return h
		}
	}
	return nil
}

// quorum reports whether most voters run, and elects a leader if so.
func (w *world) quorum() bool {
	voters := etcdwire.Voters(w.members)
	alive := slices.DeleteFunc(slices.Clone(voters), func(m *metav1.EtcdPeer) bool { return w.running(m) == nil })
	if 2*len(alive) <= len(voters) {
		return false
	}
	if !slices.ContainsFunc(alive, func(m *metav1.EtcdPeer) bool { return m.GetId() == w.leader }) {
		w.leader = alive[w.rand.IntN(len(alive))].GetId()
	}
	return true
}

func (w *world) observe() *observation {
	o := &observation{now: w.now, cluster: 1, local: w.hosts[w.rand.IntN(len(w.hosts))].ID}
	o.removed = func(id string) bool {
		return slices.ContainsFunc(w.hosts, func(h *host) bool { return h.ID == id && h.removed })
	}
	for _, h := range w.hosts {
		m := h.Machine
		if !h.up {
			m.Offer, m.Zone = "", ""
		}
		if !h.removed {
			o.machines = append(o.machines, m)
		}
		s := &metav1.EtcdState{Self: &metav1.EtcdPeer{Name: h.name, Id: h.id, MachineId: h.ID, Address: h.ID}, Phase: h.phase}
		if h.phase == etcdwire.Member {
			s.ClusterId = 1
			if etcdwire.Find(w.members, h.name) != nil {
				s.Leader, s.Members = w.leader, w.members
			}
		}
		if h.up && !h.removed {
			o.states = append(o.states, s)
		}
	}
	for _, m := range w.members {
		o.members = append(o.members, &metav1.EtcdPeer{Name: m.GetName(), Id: m.GetId(), Learner: m.GetLearner()})
	}
	return o
}

// round runs the controller once, and reports whether it did anything. With lossy, requests and steps may get lost.
func (w *world) round(lossy bool) bool {
	if !w.quorum() {
		return false
	}
	o := w.observe()
	w.view = w.observer.view(o)
	requests := o.requests(w.view)
	step := Decide(w.view)
	for _, h := range w.hosts {
		if q := requests[h.ID]; q != nil && (!lossy || w.rand.IntN(3) > 0) {
			w.deliver(h, q)
		}
	}
	if step.Action != Wait && (!lossy || w.rand.IntN(4) > 0) {
		w.apply(step)
	}
	for _, h := range w.hosts {
		if h.Leaving && !h.removed && !slices.ContainsFunc(w.view.Members, func(m Member) bool { return m.Machine == h.ID }) {
			h.removed = true
		}
	}
	if !w.quorum() {
		w.fail("the round has cost the quorum")
	}
	return len(requests) > 0 || step.Action != Wait
}

func (w *world) deliver(h *host, q *metav1.EtcdRequest) {
	w.log("%s gets %v", h.ID, q.GetRetire()+q.GetJoin().GetName())
	m := etcdwire.Find(w.members, h.name)
	switch {
	case q.GetRetire() != "" && m != nil:
		w.fail("%s is retired although it is a member", h.name)
	case q.GetRetire() != "":
		w.wipe(h)
	case w.started[m.GetId()] || !m.GetLearner():
		w.fail("%s starts with an empty log as %v", h.name, m)
	default:
		h.phase = etcdwire.Member
		h.id = m.GetId()
		m.MachineId = h.ID
		w.started[m.GetId()] = true
	}
}

func (w *world) apply(s Step) {
	w.log("%v %s", s.Action, s.Name)
	m := etcdwire.Find(w.members, s.Name)
	switch s.Action {
	case Add:
		w.next++
		w.members = append(w.members, &metav1.EtcdPeer{Name: s.Name, Id: w.next, Learner: true})
		if m != nil {
			w.fail("%s is added twice", s.Name)
		}
	case Promote:
		m.Learner = false
		if w.running(m) == nil {
			w.fail("%s is promoted without a log", s.Name)
		}
	case Lead:
		w.leader = m.GetId()
	case Remove:
		w.members = slices.DeleteFunc(w.members, func(o *metav1.EtcdPeer) bool { return o == m })
	case Wait:
	}
}

// disturb makes one random event happen. It never destroys the quorum for good.
func (w *world) disturb() {
	h := w.hosts[w.rand.IntN(len(w.hosts))]
	switch event := w.rand.IntN(12); {
	case event == 0 && len(w.hosts) < 8:
		w.log("%s joins", w.addHost().ID)
	case event == 1:
		h.up = false
		w.log("%s is down", h.ID)
	case event <= 4:
		h.up = true
		w.log("%s is up", h.ID)
	case event == 5:
		before := *h
		w.wipe(h)
		if !w.couldRecover() {
			*h = before
		}
		w.log("%s has the directory %s", h.ID, h.name)
	case event == 6 && w.quorum():
		w.view = w.observer.view(w.observe())
		if needed, _ := w.view.Needed(h.ID); !needed {
			h.Leaving = true
			w.log("%s is leaving", h.ID)
		}
	case event == 7:
		w.observer = observer{}
		w.log("failover")
	case event == 8:
		w.now = w.now.Add(learnerMax)
	case event == 9:
		h.Expected, h.Draining = w.rand.IntN(3) == 0, w.rand.IntN(3) == 0
		w.log("%s is expected to be down: %v; being drained: %v", h.ID, h.Expected, h.Draining)
	}
}

// couldRecover reports whether there would be a quorum if all machines were up.
func (w *world) couldRecover() bool {
	voters := etcdwire.Voters(w.members)
	intact := 0
	for _, m := range voters {
		if slices.ContainsFunc(w.hosts, func(h *host) bool { return !h.removed && h.id == m.GetId() }) {
			intact++
		}
	}
	return 2*intact > len(voters)
}

// rest runs the controller until it has nothing to do.
func (w *world) rest() {
	for round, calm := 0, 0; calm < 5; round++ {
		w.now = w.now.Add(pairMax)
		if round > 100 || !w.quorum() {
			w.fail("no rest")
		}
		calm++
		if w.round(false) {
			calm = 0
		}
	}
}

// checkDrained checks that no machine that is being drained has a vote, if three others exist.
func (w *world) checkDrained() {
	others := slices.DeleteFunc(slices.Clone(w.hosts), func(h *host) bool { return h.removed || h.Leaving || h.Draining })
	for _, m := range etcdwire.Voters(w.members) {
		if h := w.running(m); len(others) >= Wanted && h != nil && h.Draining {
			w.fail("%s is not drained", h.ID)
		}
	}
}

// settle starts all machines, and checks the state that the controller then comes to rest in.
func (w *world) settle() {
	for _, h := range w.hosts {
		h.up = true
	}
	w.rest()
	for _, h := range w.hosts {
		h.Expected = false
	}
	w.rest()
	w.checkDrained()
	for _, h := range w.hosts {
		h.Draining = false
	}
	w.rest()
	staying := 0
	zones := map[string]bool{}
	used := map[string]bool{}
	for _, h := range w.hosts {
		if !h.removed {
			staying++
			zones[h.Zone] = true
		}
		if h.Leaving != h.removed || !h.removed && (h.phase == etcdwire.Member) != (etcdwire.Find(w.members, h.name) != nil) {
			w.fail("%+v is not done", h)
		}
	}
	for _, m := range w.members {
		if w.running(m) == nil {
			w.fail("%v does not run", m)
		}
		used[w.running(m).Zone] = true
	}
	if voters := map[bool]int{false: 1, true: Wanted}[staying >= Wanted]; len(w.members) != min(staying, Wanted) ||
		len(etcdwire.Voters(w.members)) != voters || len(used) != min(len(zones), Wanted) {
		w.fail("%d machines in %d zones have the members %v", staying, len(zones), w.members)
	}
}

// TestRandomEvents runs the controller while machines join, fail, lose their directories and are removed.
func TestRandomEvents(t *testing.T) {
	seeds := 5000
	if testing.Short() {
		seeds = 200
	}
	for seed := range uint64(seeds) {
		w := &world{T: t, rand: rand.New(rand.NewPCG(seed, 0)), now: time.Unix(1, 0), started: map[uint64]bool{}}
		w.log("seed %d", seed)
		h := w.addHost()
		h.phase = etcdwire.Member
		h.id = 100
		w.next = 100
		w.members = []*metav1.EtcdPeer{{Name: h.name, Id: h.id, MachineId: h.ID}}
		for range w.rand.IntN(3) {
			w.addHost()
		}
		for range w.rand.IntN(150) {
			w.now = w.now.Add(time.Second)
			w.disturb()
			w.round(true)
		}
		w.log("seed %d settles", seed)
		w.settle()
	}
}

// TestRequests covers daemons of other clusters, which the model lacks.
func TestRequests(t *testing.T) {
	state := func(name string, phase metav1.EtcdPhase, cluster uint64, generation int64) *metav1.EtcdState {
		return &metav1.EtcdState{Self: &metav1.EtcdPeer{Name: name, Id: 1, Address: name}, Phase: phase, ClusterId: cluster, Generation: generation, Leader: 1}
	}
	o := &observation{cluster: 1, members: []*metav1.EtcdPeer{{Name: "leader", Id: 1}}, states: []*metav1.EtcdState{
		state("leader", etcdwire.Member, 1, 5), state("older", etcdwire.Member, 2, 4), state("newer", etcdwire.Member, 3, 6),
		state("stale", etcdwire.Stale, 4, 9), state("idle", etcdwire.Idle, 0, 0),
	}}
	got := o.requests(new(observer).view(o))
	if len(got) != 2 || got["older"].GetRetire() != "older" || got["stale"].GetRetire() != "stale" {
		t.Errorf("got %v", got)
	}
	o.states[0].Generation = etcdwire.Unrestored
	got = o.requests(new(observer).view(o))
	if len(got) != 1 || got["leader"].GetRestored() != "leader" {
		t.Errorf("after a restore: got %v", got)
	}
}

// TestSilentVoter: silence removes a voter only if no administrator could, because the metadata lacks its machine.
func TestSilentVoter(t *testing.T) {
	for _, registered := range []bool{true, false} {
		o := &observation{now: time.Unix(1, 0), cluster: 1, removed: func(string) bool { return false }}
		for i, name := range []string{"a", "b", "silent"} {
			o.members = append(o.members, &metav1.EtcdPeer{Name: name, Id: uint64(i + 1), MachineId: name})
			if name != "silent" || registered {
				o.machines = append(o.machines, Machine{ID: name})
			}
		}
		for _, self := range o.members[:2] {
			o.states = append(o.states, &metav1.EtcdState{Self: self, Phase: etcdwire.Member, ClusterId: 1, Leader: 1, Members: o.members})
		}

		var b observer
		first := Decide(b.view(o))
		o.now = o.now.Add(24 * time.Hour)
		later := Decide(b.view(o))
		if first.Action != Wait || (later == Step{Remove, "silent"}) == registered {
			t.Errorf("registered %v: %v, and after a day %v", registered, first, later)
		}

		o.states = o.states[:1]
		if step := Decide(b.view(o)); step.Action != Wait {
			t.Errorf("registered %v, with two silent voters: %v", registered, step)
		}
	}
}
