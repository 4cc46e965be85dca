package metaserver

import (
	"context"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// A takeover needs an active metaserver, so that role belongs on the witness, whose failure needs none. A storage machine steps down
// for a witness that works, and a witness steps down if it has lost contact with a part of the cluster.

const (
	// witnessCheckEvery is the interval at which the active metaserver looks for a better place.
	witnessCheckEvery = time.Second
	// witnessWait is how long a witness must have worked. It doubles with each step-down, at most witnessDoublingsMax times, until
	// the witness has stayed active for witnessProven.
	witnessWait, witnessProven = time.Minute, 10 * time.Minute
	witnessDoublingsMax        = 10
	// witnessCutOffMax is how long an active witness may lack contact, unless a takeover needs that contact. The takeover
	// after a failure ends well before that.
	witnessCutOffMax = 20 * time.Second
	// machineSilenceMax is the time after its last call during which a machine is in contact. Its daemons call once a second.
	machineSilenceMax = 3 * time.Second
	// putNextMax bounds the transaction that prepares a step-down.
	putNextMax = 2 * time.Second
)

// witnessAttempts counts this process's step-downs for a witness that has not stayed active. It is safe for concurrent use.
type witnessAttempts struct {
	mu    sync.Mutex
	count int
	// address is that of the last such witness, and activeSince the last time at which it was not active.
	address     string
	activeSince time.Time
	// hurried is when it has stepped down without waiting, or zero if that fault has ended since.
	hurried time.Time
}

func (a *witnessAttempts) wait() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	return witnessWait << min(a.count, witnessDoublingsMax)
}

// hurry reports whether a step-down may skip its wait. One that has not helped is not repeated for witnessProven.
func (a *witnessAttempts) hurry() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.hurried.IsZero() && time.Since(a.hurried) < witnessProven {
		return false
	}
	a.hurried = time.Now()
	return true
}

// forgetHurry allows the next fault a step-down without a wait. ended is called only after such a step-down.
func (a *witnessAttempts) forgetHurry(ended func() bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.hurried.IsZero() && ended() {
		a.hurried = time.Time{}
	}
}

func (a *witnessAttempts) add(address string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.count++
	a.address, a.activeSince = address, time.Now()
}

// observe notes the address of the active metaserver, which is empty if there is none.
func (a *witnessAttempts) observe(active string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if active != a.address {
		a.activeSince = time.Now()
	} else if time.Since(a.activeSince) >= witnessProven {
		a.count = 0
	}
}

// standby is a candidate on another machine that renews its lease in time.
type standby struct {
	election.Candidate
	machine *inventory.Machine
}

func (s standby) inContact() bool { return s.machine.Heard && s.machine.Silent <= machineSilenceMax }

// isWitness reports whether the machine with a name or id is a witness.
func (t *term) isWitness(machine string) bool {
	m := t.credentials.Find(machine)
	return m != nil && inventory.OnlyMetaserver(m.Roles) && t.topology.Pools.AnyHasTwoReplicas()
}

// preferWitness ends the term when another metaserver is in a better place. It returns when ctx is done.
func (t *term) preferWitness(ctx context.Context) error {
	// chosen has been the better standby since that time, with an unchanged election key.
	var chosen election.Candidate
	var since time.Time
	step := func(ctx context.Context) error {
		t.s.witnessAttempts.forgetHurry(func() bool { return !t.topology.Copysets.TakeoverPending() })
		next, toWitness := t.betterStandby()
		if next != chosen {
			chosen, since = next, time.Now()
		}
		switch lasted := time.Since(since); {
		case chosen == election.Candidate{}:
			return nil
		case toWitness && t.topology.Copysets.NeededUnheard():
			if lasted < t.s.witnessAttempts.wait() && !t.s.witnessAttempts.hurry() {
				return nil
			}
		case toWitness && (lasted < t.s.witnessAttempts.wait() || t.topology.Copysets.TakeoverPending()):
			return nil
		case !toWitness && (lasted < witnessCutOffMax && !t.topology.Copysets.SurvivorUnheard() || t.topology.Copysets.TakeoverOrdered()):
			return nil
		}
		since = time.Now()
		return t.stepDownFor(ctx, chosen, func() {
			if toWitness {
				t.s.witnessAttempts.add(chosen.Address)
				t.s.log.Info("stepping down for the witness", zap.String("next", chosen.Name))
			} else {
				t.s.log.Warn("stepping down: this witness has no contact with a machine or chunkserver that is running", zap.String("next", chosen.Name))
			}
		})
	}
	return metastore.Loop{Every: witnessCheckEvery, Step: step, Log: t.s.log, Failure: "cannot step down for another metaserver"}.Run(ctx)
}

// betterStandby returns the standby that should be active instead of this metaserver, or the zero value.
func (t *term) betterStandby() (next election.Candidate, isWitness bool) {
	if !t.topology.Pools.AnyHasTwoReplicas() {
		return next, false
	}
	planned := t.maintenance.State()
	if planned.Shutdown != nil || t.upgrades.Record().Open() {
		return next, false
	}

	standbys := t.standbys()
	self := t.s.o.Identity.Machine()
	missesMachine := slices.ContainsFunc(standbys, func(s standby) bool { return !s.inContact() })
	cutOff := missesMachine || t.missesChunkserver()
	standbys = slices.DeleteFunc(standbys, func(s standby) bool { return s.machine.Leaving || planned.Avoided(s.machine.ID) })

	onWitness := inventory.OnlyMetaserver(self.Roles)
	// The witness would miss a chunkserver too, unless a link of this machine is at fault.
	witnessHelps := !cutOff || missesMachine || t.hasLinkFault(self.ID, "")
	switch {
	case onWitness && cutOff:
		return t.standbyForCutOffWitness(self.ID, standbys), false
	case !onWitness && witnessHelps:
		return t.witnessToPrefer(self.ID, standbys)
	}
	return next, false
}

// witnessToPrefer returns the first witness that works, for the storage machine self.
func (t *term) witnessToPrefer(self string, standbys []standby) (next election.Candidate, found bool) {
	clocks := t.credentials.Followers.Clocks()
	for _, s := range standbys {
		works := s.inContact() && !t.hasLinkFault(s.machine.ID, "") && clocks.Agree(self, s.machine.ID)
		if inventory.OnlyMetaserver(s.machine.Roles) && works {
			return s.Candidate, true
		}
	}
	return next, false
}

// standbyForCutOffWitness returns a storage machine that may do better than the witness self, or the zero value.
func (t *term) standbyForCutOffWitness(self string, standbys []standby) (next election.Candidate) {
	for _, s := range standbys {
		switch {
		case inventory.OnlyMetaserver(s.machine.Roles) || t.hasLinkFault(s.machine.ID, self): // it would do no better
		case s.inContact():
			return s.Candidate
		default: // it reaches etcd, so the fault may be here
			next = s.Candidate
		}
	}
	return next
}

// standbys returns the standbys in the order of the election.
func (t *term) standbys() (out []standby) {
	machines := t.inventory.Machines()
	for _, c := range t.s.election.Candidates() {
		at := slices.IndexFunc(machines, func(m *inventory.Machine) bool {
			return slices.ContainsFunc(m.Metaservers, func(own inventory.Metaserver) bool { return own.Is(c) })
		})
		if at >= 0 && !c.Slow && machines[at].ID != t.s.o.Identity.Machine().ID {
			out = append(out, standby{c, machines[at]})
		}
	}
	return out
}

// missesChunkserver reports whether a chunkserver runs, but its heartbeats or this metaserver's calls do not arrive.
func (t *term) missesChunkserver() bool {
	return len(t.reach.Unreachable()) > 0 || t.topology.Chunkservers.AnySilent()
}

// hasLinkFault reports whether the network between a machine and another one has a fault. Its link with except does not count.
func (t *term) hasLinkFault(machine, except string) bool {
	return slices.ContainsFunc(t.inventory.LinkFaults(), func(f inventory.LinkFault) bool {
		return f.From == machine && f.To != except || f.To == machine && f.From != except
	})
}

// stepDownFor ends the term so that next wins the election. It calls report once that is certain.
func (t *term) stepDownFor(ctx context.Context, next election.Candidate, report func()) error {
	ctx, cancel := context.WithTimeout(ctx, putNextMax)
	defer cancel()
	if err := t.putNext(ctx, next); err != nil {
		return err
	}
	report()
	_ = t.events.Flush(ctx) // at worst, an event is missing
	t.election.End()
	return nil
}

// putNext makes a standby the successor of this term.
func (t *term) putNext(ctx context.Context, next election.Candidate) error {
	ctx, cancel := context.WithTimeout(ctx, putNextMax)
	defer cancel()
	return t.s.election.PutNext(ctx, t.election, next)
}
