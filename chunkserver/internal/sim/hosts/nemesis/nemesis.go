// Package nemesis injects faults into hosts, gateways and the store.
//
//   - Chunkservers are suspended with requests in their sockets, and read their streams in any order afterwards.
//   - Copysets lose their quorum with proposals in the log, and change leaders.
//   - Links delay messages, lose some, and break.
//   - Gateways hang, and forget initiators that have no session. The metaserver goes down.
//   - Gateways are handed over, if Options.Handovers is set.
//   - Disks are full, if Options.Moves is set. The mover then stalls, gives up, dies and has its metadata restored on its
//     own (cluster/mover.go).
//   - Hosts abort commands, log out, change paths, lose them without the gateway noticing, and are switched off. The
//     hosts do most of this on their own (cluster/paths.go).
//   - A host that is off restarts, or another initiator takes its place, either after replaceMin or as soon as a
//     preemption is acknowledged.
//
// Faults that are harmless alone are combined. Hosts switch back and forth between the gateways while copysets lose
// their quorum. Hosts lose the link to one gateway with writes in flight, and retry them on the other. An initiator is
// preempted while some copysets and a gateway are unreachable, and then the metaserver goes down.
//
// A host is replaced only after its messages have arrived: holdMax plus the longest suspension of a chunkserver is at
// most replaceMin.
package nemesis

import (
	"math/rand/v2"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/hosts/cluster"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// faultMin and faultMax bound the time between two faults.
	faultMin, faultMax = 10 * time.Millisecond, 2 * time.Second
	// stopMax is the longest time that all chunkservers stand still; one alone may stand still for twice that.
	// holdMax is the longest time that a connection to a chunkserver is held up.
	stopMax, holdMax = 1500 * time.Millisecond, 3 * time.Second
	// outageMax is the longest time that a copyset has no quorum, hangMax that a gateway stands still, and awayMax
	// that the metaserver is away.
	outageMax, hangMax, awayMax = 12 * time.Second, 12 * time.Second, 20 * time.Second
	// A host that was switched off is replaced after replaceMin to replaceMax. If it starts again, it does so after
	// bootMin to bootMax.
	replaceMin, replaceMax = 6 * time.Second, 9 * time.Second
	bootMin, bootMax       = 500 * time.Millisecond, 3 * time.Second
	// AloneFor is how long the metaserver stays down after the last fault, in some runs. By then all commands that do
	// not need it have completed.
	AloneFor = 15 * time.Second
)

// Nemesis injects the faults of a run.
type Nemesis struct{ *cluster.Cluster }

// New returns the nemesis of a cluster.
func New(cl *cluster.Cluster) *Nemesis { return &Nemesis{cl} }

// Run injects the faults, and returns when the last one is over.
func (x *Nemesis) Run() {
	r := x.Rand(cluster.StreamNemesis, 0)
	last := make(chan struct{})
	if x.Handovers() {
		for _, gw := range x.Gateways {
			x.Faults.Go(func() { x.handOver(gw, last) })
		}
	}
	if x.Moves() {
		x.Faults.Go(func() { x.fillDisks(last) })
	}
	for i := range x.Plan.Faults {
		if x.Plan.Alone && i >= x.Plan.Faults/2 {
			x.LeaveAlone()
		}
		time.Sleep(cluster.Drawn(r, faultMin, faultMax))
		x.fault(r)
	}
	close(last)
	x.Faults.Wait()
}

// handOver hands a gateway over again and again, until last is closed. A pause takes up to the limit of 2 s.
func (x *Nemesis) handOver(gw *cluster.Gateway, last <-chan struct{}) {
	r := x.Rand(cluster.StreamHandover, uint64(gw.ID))
	for {
		select {
		case <-last:
			return
		case <-time.After(cluster.Drawn(r, faultMin, 2*faultMax)):
			gw.HandOver(x.Between(faultMin, faultMax, uint64(gw.ID)))
		}
	}
}

// fillDisks has one copyset after another run out of space for a while, until last is closed.
func (x *Nemesis) fillDisks(last <-chan struct{}) {
	r := x.Rand(cluster.StreamDisks, 0)
	for {
		select {
		case <-last:
			return
		case <-time.After(cluster.Drawn(r, faultMin, 4*faultMax)):
		}
		g := x.Copysets[r.IntN(len(x.Copysets))]
		x.setFull(g, true)
		time.Sleep(cluster.Drawn(r, faultMin, faultMax))
		x.setFull(g, false)
	}
}

func (x *Nemesis) setFull(g *cluster.Copyset, full bool) {
	x.Logf("copyset %d is full: %v", g.ID, full)
	x.Mu.Lock()
	defer x.Mu.Unlock()
	g.Full = full
}

// fault causes one fault. Faults that take time go on beside the next ones.
func (x *Nemesis) fault(r *rand.Rand) {
	k := r.IntN(100)
	d := r.Float64()
	upTo := func(most time.Duration) time.Duration { return time.Duration(d * d * float64(most)) }
	server := r.IntN(cluster.Servers)
	gw := x.Gateways[r.IntN(cluster.Gateways)]
	if x.Plan.Reserved && r.IntN(takeoverOneIn) == 0 {
		x.takeover(r, gw)
		return
	}
	switch {
	case k < 10:
		x.stop(upTo(2*stopMax), server)
	case k < 20:
		x.stop(upTo(stopMax), 0, 1, 2)
	case k < 32:
		x.unrest(r, upTo(outageMax))
		x.outage(upTo(outageMax), x.Copysets[r.IntN(len(x.Copysets))])
		x.lag(r, gw, upTo(outageMax))
	case k < 38:
		x.unrest(r, upTo(outageMax))
		x.outage(upTo(outageMax), x.Copysets...)
		x.lag(r, gw, upTo(outageMax))
		if r.IntN(3) == 0 {
			time.Sleep(cluster.Drawn(r, faultMin, faultMax))
			x.power(r)
		}
	case k < 43:
		x.Mu.Lock()
		if g := x.Copysets[r.IntN(len(x.Copysets))]; !g.Cut {
			g.Leader = layout.ChunkserverID(1 + r.IntN(cluster.Servers))
		}
		x.Mu.Unlock()
	case k < 50:
		x.disconnect(gw, server)
	case k < 62:
		x.hold(gw, time.Duration(d*float64(holdMax)), server)
	case k < 70:
		x.hold(gw, time.Duration(d*float64(holdMax)), 0, 1, 2)
	case k < 78:
		x.Faults.Go(func() {
			gw.Hang(upTo(hangMax))
			gw.Awake()
		})
	case k < 82:
		x.leave(upTo(awayMax))
	case k < 91 && x.Plan.Reserved:
		if r.IntN(2) == 0 {
			x.outage(upTo(outageMax), x.Copysets[r.IntN(len(x.Copysets))])
		}
		x.preempt(r)
	default:
		x.power(r)
	}
}

// disconnect breaks the connection from a gateway to a chunkserver, as soon as the gateway is running.
func (x *Nemesis) disconnect(gw *cluster.Gateway, server int) {
	x.Logf("gateway %d loses its connection to chunkserver %d", gw.ID, server+1)
	gw.Awake()
	x.Mu.Lock()
	l := gw.Links[server]
	x.Mu.Unlock()
	if l != nil {
		l.Fail(cluster.ErrBroken)
	}
}

// leave has the metaserver be away for d.
func (x *Nemesis) leave(d time.Duration) {
	x.Logf("the metaserver is away for %v", d)
	x.Mu.Lock()
	defer x.Mu.Unlock()
	x.Meta.StopLocked(d)
}

// unrest has hosts roam before an outage of d, and returns when that begins.
func (x *Nemesis) unrest(r *rand.Rand, d time.Duration) {
	lead := cluster.Drawn(r, 0, 2*cluster.RoamMax)
	if !x.Plan.Roaming {
		return
	}
	x.Mu.Lock()
	x.TroubleLocked(lead + d)
	x.Mu.Unlock()
	time.Sleep(lead)
}

// stop has chunkservers stand still. A chunkserver that stands still alone and for long loses its leadership.
func (x *Nemesis) stop(d time.Duration, which ...int) {
	x.Logf("chunkservers %v stop for %v", which, d)
	x.Mu.Lock()
	defer x.Mu.Unlock()
	x.TroubleLocked(d)
	for _, i := range which {
		x.Servers[i].StopLocked(d)
		if d < cluster.StepDownMin || len(which) > 1 {
			continue
		}
		x.After(x.Between(cluster.StepDownMin, cluster.StepDownMax, uint64(i)), func() {
			x.Mu.Lock()
			defer x.Mu.Unlock()
			for _, g := range x.Copysets {
				if !g.Cut && g.Leader == layout.ChunkserverID(i+1) {
					g.Leader = layout.ChunkserverID(1 + (i+1)%cluster.Servers)
				}
			}
		})
	}
}

// outage takes the quorum of copysets away for a while.
func (x *Nemesis) outage(d time.Duration, which ...*cluster.Copyset) {
	x.Logf("%d copysets have no quorum for %v", len(which), d)
	for _, g := range which {
		x.Mu.Lock()
		cut := g.Cut
		x.TroubleLocked(d)
		g.LoseLocked()
		x.Mu.Unlock()
		if cut {
			continue
		}
		x.Faults.Go(func() {
			time.Sleep(d + x.Between(0, cluster.Backlog, uint64(g.ID)))
			x.Mu.Lock()
			defer x.Mu.Unlock()
			g.RegainLocked(layout.ChunkserverID(1 + x.Draw(uint64(g.ID))%cluster.Servers))
		})
	}
}

// lag may have a gateway reach the chunkservers later than the other one, when an outage ends after d.
func (x *Nemesis) lag(r *rand.Rand, gw *cluster.Gateway, d time.Duration) {
	later := cluster.Drawn(r, 0, holdMax)
	if r.IntN(2) == 0 {
		x.Faults.Go(func() {
			time.Sleep(d)
			x.hold(gw, later, 0, 1, 2)
		})
	}
}

// hold has the connections from a gateway to chunkservers deliver nothing for a while. It does not prolong an earlier
// hold: holdMax is for each message.
func (x *Nemesis) hold(gw *cluster.Gateway, d time.Duration, which ...int) {
	x.Logf("gateway %d does not reach chunkservers %v for %v", gw.ID, which, d)
	x.Mu.Lock()
	defer x.Mu.Unlock()
	x.TroubleLocked(d)
	for _, i := range which {
		if l := gw.Links[i]; l != nil && l.Wire.Up.Held < x.Now() {
			l.Wire.Up.Held = x.Now() + d
		}
	}
}

// running returns a host that is on, nil if there is none.
func (x *Nemesis) running(r *rand.Rand) *cluster.Host {
	x.Mu.Lock()
	defer x.Mu.Unlock()
	for _, i := range r.Perm(len(x.Hosts)) {
		if h := x.Hosts[i]; !h.IsOff() {
			return h
		}
	}
	return nil
}

// preempt has an initiator lose the reservation, and register again later.
func (x *Nemesis) preempt(r *rand.Rand) {
	h := x.running(r)
	if h == nil {
		return
	}
	wait := cluster.Drawn(r, faultMin, 2*faultMax)
	x.Faults.Go(func() {
		x.Logf("initiator %d is preempted", h.Initiator)
		x.Meta.Preempt(h.Initiator)
		time.Sleep(wait)
		x.Meta.Readmit(h.Initiator)
	})
}

// takeoverOneIn: where initiators hold a reservation, one fault in so many is a takeover.
const takeoverOneIn = 8

// takeover has an initiator lose the reservation while copysets have no quorum and a gateway hangs, so they cannot
// be told. Soon after that the metaserver is away.
func (x *Nemesis) takeover(r *rand.Rand, gw *cluster.Gateway) {
	first := r.IntN(len(x.Copysets))
	away := cluster.Drawn(r, faultMax, awayMax)
	begin := cluster.Noticed + cluster.Drawn(r, faultMax, 2*faultMax)
	hang, outage := begin+cluster.Drawn(r, 0, faultMax), begin+cluster.Drawn(r, 0, 2*faultMax)
	x.outage(outage, x.Copysets[first:]...)
	x.Faults.Go(func() {
		gw.Hang(hang - cluster.Noticed)
		gw.Awake()
	})
	x.Faults.Go(func() {
		time.Sleep(begin)
		x.leave(away)
	})
	time.Sleep(cluster.Noticed + 1)
	x.preempt(r)
}

// power switches a host off. The host starts again, or another one takes its place when the first surely is off, or
// when it is preempted.
func (x *Nemesis) power(r *rand.Rand) {
	h := x.running(r)
	if h == nil {
		return
	}
	x.Logf("host %d is switched off", h.ID)
	h.SwitchOff()
	k := r.IntN(3)
	boot := cluster.Drawn(r, bootMin, bootMax)
	replace := cluster.Drawn(r, replaceMin, replaceMax)
	x.Faults.Go(func() {
		switch {
		case k == 0:
			time.Sleep(boot)
			x.Start(h.Initiator)
			return
		case k == 1 && x.Plan.Reserved:
			time.Sleep(boot)
			x.Meta.Preempt(h.Initiator)
		default:
			time.Sleep(replace)
		}
		x.Mu.Lock()
		h.Replaced = x.MomentLocked()
		x.Initiators++
		next := x.Initiators
		x.Mu.Unlock()
		x.Start(next)
	})
}

// LeaveAlone takes the metaserver down for AloneFor.
func (x *Nemesis) LeaveAlone() {
	x.Mu.Lock()
	defer x.Mu.Unlock()
	x.Meta.StopLocked(AloneFor)
}
