package inventory

import (
	"cmp"
	"slices"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/probe"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// The reply to a supervisor's report names the machines that it should probe, and its next reports have the results.
//
// Invariants:
//
//  1. A machine that is off, or that restarts, causes no fault. Silence counts only while the machine shows signs of life.
//  2. A fault needs no report of the faulty machine. The probes of the others are enough.
//  3. A reply asks for at most routineMax + urgentMax probes, however many machines there are.

const (
	// probeEvery is the shortest interval between two probes of a link. With one report a second, that makes it 2 s.
	probeEvery = 1500 * time.Millisecond
	// resultMax is how long a result may take to arrive before the probe is asked for again.
	resultMax = 6 * time.Second
	// urgentMax bounds the probes of suspect links in one reply, and routineMax the others.
	urgentMax, routineMax = 4, 2
	// resultLife is how long a result describes its link, and signLife how long a sign of life describes its machine.
	resultLife, signLife = 15 * time.Second, 5 * time.Second
	// confirmations is the number of consecutive results that make a fault.
	confirmations = 2
	// A link is unreliable after relapsesMax relapses within relapseWindow, until it has worked for reliableAfter.
	relapsesMax   = 3
	relapseWindow = 90 * time.Second
	reliableAfter = 30 * time.Second
	// steadyAfter is the number of equal failures after which a link is broken rather than unreliable.
	steadyAfter = 8
)

// LinkFault is a fault that the probes from one machine to another have found.
type LinkFault struct {
	// From and To are the ids of the machines.
	From, To string
	// The result is Silent, SmallOnly or, for a link that is slow, lossy or flapping, Slow.
	probe.Outcome
}

// links has the results of the probes between machines. The zero value is empty.
type links struct {
	mu sync.Mutex
	// all is keyed by the ids of the probing machine, and then of the probed one.
	all map[string]map[string]*link
	// alive has the last sign of life of each machine. suspected has when a link to it last began to fail.
	alive, suspected map[string]time.Time
	// runs has the run of each machine's supervisor.
	runs map[string]string
}

// link is the history of the probes from one machine to another.
type link struct {
	// asked is when the last probe was asked for, and arrived when the last result arrived.
	asked, arrived time.Time
	// waiting means that a result is outstanding.
	waiting bool
	last    probe.Outcome
	// repeats counts the consecutive results that equal the last.
	repeats int
	// witnessed counts the consecutive Silent results during which the probed machine showed signs of life.
	witnessed int
	// relapses are the last times at which the link was slow, or began to fail in some way. failed is the time of its last failure.
	relapses []time.Time
	failed   time.Time
}

func fails(r probe.Result) bool { return r == probe.Silent || r.Impaired() }

// record adds a result. alive is the last sign of life of the probed machine.
func (l *link) record(o probe.Outcome, alive, now time.Time) {
	if o.Result != l.last.Result {
		l.repeats = 0
	}
	l.repeats++
	l.last = o
	l.arrived = now
	if !fails(o.Result) {
		l.witnessed = 0
		return
	}
	if l.repeats == 1 || o.Result == probe.Slow {
		l.relapses = append(l.relapses[max(len(l.relapses)-relapsesMax+1, 0):], now)
	}
	l.failed = now
	if o.Result == probe.Silent && alive.After(l.relapses[len(l.relapses)-1]) && now.Sub(alive) < signLife {
		l.witnessed++
	} else {
		l.witnessed = 0
	}
}

func (l *link) unreliable(now time.Time) bool {
	relapsing := len(l.relapses) == relapsesMax && l.failed.Sub(l.relapses[0]) < relapseWindow
	broken := fails(l.last.Result) && l.last.Result != probe.Slow && l.repeats >= steadyAfter
	return relapsing && !broken && now.Sub(l.failed) < reliableAfter
}

// fault returns the result that describes the link's fault, or "" if it has none.
func (l *link) fault(now time.Time) probe.Result {
	switch {
	case now.Sub(l.arrived) > resultLife:
		return ""
	case l.unreliable(now):
		return probe.Slow
	case l.last.Result == probe.SmallOnly && l.repeats >= confirmations, l.witnessed >= confirmations:
		return l.last.Result
	}
	return ""
}

// exchange records the report of a machine, and returns its next probes. addresses has the daemon to probe on each machine.
func (k *links) exchange(from string, report *metav1.ReportMachineRequest, addresses map[string]string, now time.Time) []*metav1.ProbeTarget {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.all == nil {
		k.all = map[string]map[string]*link{}
		k.alive = map[string]time.Time{}
		k.suspected = map[string]time.Time{}
		k.runs = map[string]string{}
	}
	if k.runs[from] != report.GetRun() { // the machine may have been off
		k.runs[from] = report.GetRun()
		for _, others := range k.all {
			delete(others, from)
		}
	}
	k.alive[from] = now
	own := map[string]*link{}
	for to := range addresses {
		if to != from {
			own[to] = cmp.Or(k.all[from][to], &link{})
		}
	}
	k.all[from] = own
	for _, r := range report.GetProbes() {
		if l := own[r.GetMachine()]; l != nil && l.waiting {
			k.recordLocked(l, r, now)
		}
	}
	var targets []*metav1.ProbeTarget
	for _, to := range k.dueLocked(own, now) {
		own[to].asked = now
		own[to].waiting = true
		targets = append(targets, &metav1.ProbeTarget{Machine: to, Address: addresses[to]})
	}
	return targets
}

func (k *links) recordLocked(l *link, r *metav1.ProbeResult, now time.Time) {
	to := r.GetMachine()
	result := probe.Result(r.GetResult())
	l.waiting = false
	l.record(probe.Outcome{Result: result, MTU: int(r.GetMtu()), PeerMTU: int(r.GetPeerMtu())}, k.alive[to], now)
	if result != probe.Silent {
		k.alive[to] = now
	}
	if fails(result) && l.repeats == 1 && now.Sub(k.suspected[to]) > reliableAfter {
		k.suspected[to] = now
	}
}

// dueLocked returns the machines to probe next: those that have waited longest. A link is urgent if it has failed recently,
// or if another link to its machine has begun to fail since its last probe.
func (k *links) dueLocked(own map[string]*link, now time.Time) []string {
	var urgent, routine []string
	for to, l := range own {
		switch since := now.Sub(l.asked); {
		case since < probeEvery, l.waiting && since < resultMax:
		case now.Sub(l.failed) < reliableAfter, k.suspected[to].After(l.asked):
			urgent = append(urgent, to)
		default:
			routine = append(routine, to)
		}
	}
	oldest := func(machines []string, n int) []string {
		slices.SortStableFunc(machines, func(a, b string) int { return own[a].asked.Compare(own[b].asked) }) // ties are in random order
		return machines[:min(len(machines), n)]
	}
	return slices.Concat(oldest(urgent, urgentMax), oldest(routine, routineMax))
}

func (k *links) faults(now time.Time) (out []LinkFault) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for from, own := range k.all {
		for to, l := range own {
			if result := l.fault(now); result != "" {
				out = append(out, LinkFault{From: from, To: to, Outcome: probe.Outcome{Result: result, MTU: l.last.MTU, PeerMTU: l.last.PeerMTU}})
			}
		}
	}
	slices.SortFunc(out, func(a, b LinkFault) int { return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To)) })
	return out
}

// Probes records the results in a machine's report, and returns the probes that it should make next.
func (v *Inventory) Probes(machine string, report *metav1.ReportMachineRequest) []*metav1.ProbeTarget {
	return v.links.exchange(machine, report, v.probeAddresses(), v.o.Now())
}

// LinkFaults returns the faults of the network between the machines. A link may appear once for each direction.
func (v *Inventory) LinkFaults() []LinkFault { return v.links.faults(v.o.Now()) }

// probeAddresses returns the daemon to probe on each supervised machine that has one: its metaserver or else its first
// chunkserver. Firewalls leave these ports open to all machines.
func (v *Inventory) probeAddresses() map[string]string {
	v.mu.RLock()
	defer v.mu.RUnlock()
	addresses := map[string]string{}
	for id, r := range v.mu.stored {
		for _, role := range []trust.Role{trust.Metaserver, trust.Chunkserver} {
			if i := slices.IndexFunc(r.Daemons, func(d Daemon) bool { return d.Role == string(role) }); i >= 0 {
				addresses[id] = r.Daemons[i].Address
				break
			}
		}
	}
	return addresses
}
