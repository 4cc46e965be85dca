// Package cluster simulates hosts that share a volume through two gateways. A run is one testing/synctest bubble with
// one seed.
//
//	Host ── session ══► Gateway 1: volume.Client, chunkclient.Router ══ link ══► chunkserver ─► copyset.State
//	     └─ session ══► Gateway 2:              …                    ══ link ══► …
//	                        └────────── metaserver: epochs, reservations ──────────────┘
//
// The code under test is storage/volume, storage/chunkclient, storage/cut and copyset. The session layer, the metaserver,
// the chunkservers and the links are modeled. Deliberate bugs (Bug) are injected between the model and the real code.
package cluster

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// Cluster is the state of a run. Its mutex guards all parts, and is never held while the gateways' real code is called.
type Cluster struct {
	opts  Options
	Plan  plan
	begin time.Time
	Trace atomic.Uint64
	// Tasks are all goroutines that wait for something; users and faults are some of them.
	Tasks, Users, Faults sync.WaitGroup

	Copysets []*Copyset
	Servers  []*process
	Gateways []*Gateway
	Meta     *metaserver
	// moved is closed when the mover has ended. It and stopMover are nil without Options.Moves.
	moved     <-chan struct{}
	stopMover func()

	Mu sync.Mutex
	// moments counts the actions of initiators and the answers to them, in their order.
	moments uint64
	// values, connections and initiators count the used ones.
	values                  uint32
	connections, Initiators int
	Hosts                   []*Host
	Commands                []*Command
	// written has the effects of all writes.
	written map[effect]bool
	// copies are the placements of all copies of the volume, by id.
	copies []*layout.Map
	// receipts are those that gateways have sent, deliveries the same in their order.
	receipts   map[receipt]*delivery
	deliveries []*delivery
	Stats      Stats
	// trouble is the time until which a part of the store does not answer.
	trouble time.Duration
	stir    chan struct{} // closed, and made anew, when that begins
	Calm    chan struct{} // closed when the faults have ended
	Finding error         // the first broken promise
}

// Names of the streams of random numbers.
const (
	streamPlan = iota + 1
	StreamNemesis
	streamHost
	streamUser
	StreamHandover
	streamMover
	StreamDisks
)

// Moves reports whether the volume moves in this run.
func (cl *Cluster) Moves() bool { return cl.opts.Moves }

// Rand returns a source of random numbers of the seed.
func (cl *Cluster) Rand(stream, id uint64) *rand.Rand {
	return rand.New(rand.NewPCG(cl.opts.Seed, stream<<32|id))
}

// Now is the time since the run began.
func (cl *Cluster) Now() time.Duration { return time.Since(cl.begin) }

// Draw returns a random number derived from key and the current instant. It does not depend on goroutine order, unless
// two goroutines use the same key in the same nanosecond.
func (cl *Cluster) Draw(key uint64) uint64 {
	return mix(cl.opts.Seed ^ mix(key^mix(uint64(cl.Now()))))
}

// mix is the finalizer of SplitMix64.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// Between draws a duration in [least, most), biased towards short ones.
func (cl *Cluster) Between(least, most time.Duration, key uint64) time.Duration {
	u := float64(cl.Draw(key)>>11) / (1 << 53)
	return least + time.Duration(u*u*float64(most-least))
}

// Drawn draws a duration uniformly from [least, most).
func Drawn(r *rand.Rand, least, most time.Duration) time.Duration {
	return least + time.Duration(r.Int64N(int64(most-least)))
}

// MomentLocked returns the next moment.
func (cl *Cluster) MomentLocked() uint64 {
	cl.moments++
	return cl.moments
}

// note adds an event to the trace. The order of those of one instant does not matter.
func (cl *Cluster) note(words ...uint64) {
	h := uint64(cl.Now())
	for _, x := range words {
		h = mix(h ^ x)
	}
	cl.Trace.Add(h)
}

// Logf adds a line to the trace.
func (cl *Cluster) Logf(format string, args ...any) {
	if cl.opts.Log != nil {
		cl.opts.Log("%10.6f "+format, append([]any{cl.Now().Seconds()}, args...)...)
	}
}

// FindLocked records a violation.
func (cl *Cluster) FindLocked(err error) {
	if cl.Finding == nil {
		cl.Finding = err
	}
}

// The numbers of chunkservers and of gateways.
const (
	Servers  = 3
	Gateways = 2
)

// TroubleLocked records that part of the store is unresponsive for the next d.
func (cl *Cluster) TroubleLocked(d time.Duration) {
	if cl.trouble < cl.Now() {
		close(cl.stir)
		cl.stir = make(chan struct{})
	}
	cl.trouble = max(cl.trouble, cl.Now()+d)
}

// calm reports whether the faults have ended.
func (cl *Cluster) calm() bool {
	select {
	case <-cl.Calm:
		return true
	default:
		return false
	}
}

// Never is later than all moments.
const Never = 1 << 62

// process can stand still: a chunkserver or a gateway.
type process struct {
	cl    *Cluster
	until time.Duration // it stands still until then
}

// StopLocked suspends the process for the next d.
func (p *process) StopLocked(d time.Duration) { p.until = max(p.until, p.cl.Now()+d) }

// Awake waits until the process is not suspended.
func (p *process) Awake() {
	for {
		p.cl.Mu.Lock()
		left := p.until - p.cl.Now()
		p.cl.Mu.Unlock()
		if left <= 0 {
			return
		}
		time.Sleep(left)
	}
}

// After calls f in a goroutine of the run when d has passed.
func (cl *Cluster) After(d time.Duration, f func()) {
	cl.Tasks.Go(func() {
		time.Sleep(d)
		f()
	})
}

// volumeID is the id of the only volume.
const volumeID layout.VolumeID = 1

// New starts the gateways and the first hosts.
func New(o Options) *Cluster {
	cl := &Cluster{opts: o, begin: time.Now(), Calm: make(chan struct{}), stir: make(chan struct{}), receipts: map[receipt]*delivery{}, written: map[effect]bool{}}
	cl.Plan = draw(cl.Rand(streamPlan, 0))
	cl.Meta = &metaserver{process: process{cl: cl}, epochs: map[int]layout.Epoch{}, state: &reservations{access: 1, barred: map[int]bool{}}}
	for range Servers {
		cl.Servers = append(cl.Servers, &process{cl: cl})
	}
	copysets := cl.Plan.copysets
	if o.Moves {
		copysets *= 2
		cl.Plan.Alone = false // a sealed volume needs the metaserver
	}
	var ids []layout.CopysetID
	for i := range copysets {
		g := &Copyset{
			cl: cl, ID: layout.CopysetID(i + 1), state: copyset.New(nil, 0, 0), values: map[place]uint32{}, Leader: layout.ChunkserverID(1 + i%Servers),
		}
		g.versions = versions{g: g, values: map[layout.Base]map[place]uint32{}}
		cl.Copysets = append(cl.Copysets, g)
		ids = append(ids, g.ID)
	}
	cl.Meta.placement = cl.addCopyLocked(ids[:cl.Plan.copysets])
	for i := range Gateways {
		cl.Gateways = append(cl.Gateways, cl.gateway(i+1))
	}
	cl.Logf("%+v", cl.Plan)
	for range cl.Plan.hosts {
		cl.Initiators++
		cl.Start(cl.Initiators)
	}
	if o.Moves {
		cl.startMover()
	}
	return cl
}

// End switches all hosts off, and ends the gateways.
func (cl *Cluster) End() {
	cl.Mu.Lock()
	cl.Stats.Time = cl.Now()
	hosts := cl.Hosts
	cl.Mu.Unlock()
	for _, h := range hosts {
		if !h.IsOff() {
			h.SwitchOff()
		}
	}
	if cl.opts.Moves {
		cl.stopMover()
	}
	for _, gw := range cl.Gateways {
		gw.close()
	}
	cl.Tasks.Wait()
}

// close ends a gateway and its commands.
func (gw *Gateway) close() {
	gw.cl.Mu.Lock()
	var sessions []*session
	for _, s := range gw.sessions {
		sessions = append(sessions, s)
	}
	var units []*unit
	for _, u := range gw.units {
		units = append(units, u)
	}
	gw.cl.Mu.Unlock()
	for _, s := range sessions {
		s.leave()
	}
	for _, u := range units {
		u.handle.Load().Revoke(volume.ErrAccessRevoked)
	}
	gw.end()
	gw.router.Close()
	gw.client.Wait()
}
