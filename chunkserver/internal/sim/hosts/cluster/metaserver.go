package cluster

import (
	"context"
	"maps"
	"strconv"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// metaserver issues epochs and keeps the reservations and the placement.
type metaserver struct {
	process
	epochs map[int]layout.Epoch
	// numbers counts the numbers that were given to gateways without an epoch.
	numbers uint64
	state   *reservations
	// placement is the volume's, and revision counts its changes.
	placement *layout.Map
	revision  uint64
	// recovered is closed when the placement is the one in use again, after a restore. It is nil at other times.
	recovered chan struct{}
	// Preempted are all preemptions, in their order.
	Preempted []*preemption
}

// reservations are a reservation that all initiators hold together, except for the preempted ones. They are not
// changed.
type reservations struct {
	version uint64
	access  layout.AccessGeneration
	barred  map[int]bool
}

// preemption has two moments of a preemption, as initiators know them. from is its answer. to is the next
// registration of the preempted initiator, which may be sooner.
type preemption struct {
	Initiator int
	From, To  uint64
}

// attacher is the metaserver as a gateway reaches it.
type attacher struct {
	gw *Gateway
	// start is the value of gw.starts for the process that asks.
	start int
}

// The time that a message takes to the metaserver or from it, with the work for it.
const metaMin, metaMax = 200 * time.Microsecond, 4 * time.Millisecond

// Attach implements volume.Attacher.
func (a attacher) Attach(ctx context.Context, _ layout.VolumeID, name string, had, seen layout.Epoch) (volume.Attachment, error) {
	a.gw.Awake()
	initiator, err := strconv.Atoi(name)
	if err != nil {
		return volume.Attachment{}, err
	}
	var at volume.Attachment
	err = a.gw.cl.Meta.ask(ctx, a.gw, func(m *metaserver) {
		if last := m.epochs[initiator]; (had == 0 || had != last || seen > had) && !m.cl.opts.Bug.keeps(last) {
			m.epochs[initiator] = m.cl.opts.Bug.next(last, seen)
			m.cl.Stats.Epochs++
		}
		at = volume.Attachment{Initiator: layout.InitiatorID(initiator), Epoch: m.epochs[initiator], Access: m.state.access}
	})
	if err == nil {
		a.gw.cl.Logf("gateway %d has epoch %d of initiator %d", a.gw.ID, at.Epoch, initiator)
		a.gw.answered(a.start, initiator)
	}
	return at, err
}

// Number implements volume.Attacher.
func (a attacher) Number(ctx context.Context, _ layout.VolumeID, name string) (volume.Attachment, error) {
	a.gw.Awake()
	initiator, err := strconv.Atoi(name)
	if err != nil {
		return volume.Attachment{}, err
	}
	at := volume.Attachment{Initiator: layout.InitiatorID(initiator)}
	err = a.gw.cl.Meta.ask(ctx, a.gw, func(m *metaserver) {
		at.Epoch = m.cl.opts.Bug.early(m.numbers)
		m.numbers++
	})
	if err == nil {
		a.gw.answered(a.start, initiator)
	}
	return at, err
}

// ask has the metaserver do something for a gateway. The metaserver may have done it even if there is an error.
func (m *metaserver) ask(ctx context.Context, gw *Gateway, do func(*metaserver)) error {
	key := uint64(gw.ID)
	if err := sleep(ctx, m.cl.Between(metaMin, metaMax, key)); err != nil {
		return err
	}
	for {
		m.cl.Mu.Lock()
		left := m.until - m.cl.Now()
		if left <= 0 {
			do(m)
			m.cl.Mu.Unlock()
			break
		}
		m.cl.Mu.Unlock()
		if err := sleep(ctx, left+m.cl.Between(metaMin, metaMax, key)); err != nil {
			return err
		}
	}
	err := sleep(ctx, m.cl.Between(metaMin, metaMax, key))
	gw.Awake()
	return err
}

// read returns the reservations.
func (m *metaserver) read(ctx context.Context, gw *Gateway) (now *reservations, err error) {
	err = m.ask(ctx, gw, func(m *metaserver) { now = m.state })
	return now, err
}

// sleep waits for d, or until ctx is done.
func sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// changeLocked makes the next reservations and has the gateways told.
func (m *metaserver) changeLocked(initiator int, barred bool) {
	next := &reservations{m.state.version + 1, m.state.access, maps.Clone(m.state.barred)}
	next.barred[initiator] = barred
	if barred {
		next.access++
	}
	m.reserveLocked(next)
}

// reserveLocked stores reservations and sends them to the gateways.
func (m *metaserver) reserveLocked(next *reservations) {
	m.state = next
	for _, gw := range m.cl.Gateways {
		m.pushLocked(gw, pushMax, func() { gw.learn(next) })
	}
}

// pushLocked has a gateway call take within most, or when both it and the metaserver run again.
func (m *metaserver) pushLocked(gw *Gateway, most time.Duration, take func()) {
	m.cl.After(m.cl.Between(metaMin, most, uint64(gw.ID)), func() {
		m.Awake()
		gw.Awake()
		time.Sleep(m.cl.Between(1, Backlog, uint64(gw.ID))) // the gateway reads its streams in any order
		take()
	})
}

// pushMax is the longest time until a gateway is told of reservations. Another metaserver may have to take over
// first.
const pushMax = 8 * time.Second

// Preempt removes an initiator's reservation. It returns once that is acknowledged, by which time all copysets reject
// commands that were checked earlier.
func (m *metaserver) Preempt(initiator int) {
	m.Awake()
	m.cl.Mu.Lock()
	m.awaitRecoveryLocked()
	m.changeLocked(initiator, true)
	placement := m.placement
	access := m.state.access
	p := &preemption{Initiator: initiator, From: Never, To: Never}
	m.Preempted = append(m.Preempted, p)
	m.cl.Mu.Unlock()
	told := make(chan struct{}, m.cl.Plan.copysets)
	for _, id := range copysetsOf(placement) {
		g := m.cl.Copysets[id-1]
		m.cl.Tasks.Go(func() {
			for m.Awake(); !g.raise(placement.CopyID(), access); m.Awake() {
				time.Sleep(m.cl.Between(raiseAgainMin, raiseAgainMax, uint64(g.ID)))
			}
			told <- struct{}{}
		})
	}
	m.cl.opts.Bug.await(told, m.cl.Plan.copysets)
	m.Awake()
	m.cl.Mu.Lock()
	defer m.cl.Mu.Unlock()
	p.From = m.cl.MomentLocked()
	m.cl.Stats.Preempted++
}

// The time between two attempts to tell a copyset.
const raiseAgainMin, raiseAgainMax = 50 * time.Millisecond, 500 * time.Millisecond

// raise tells a copyset an access generation. It fails while the copyset does not answer.
func (g *Copyset) raise(copyID layout.VolumeID, access layout.AccessGeneration) bool {
	time.Sleep(g.cl.Between(hopMin, commitMax, uint64(g.ID)))
	g.cl.Mu.Lock()
	defer g.cl.Mu.Unlock()
	if g.Cut || g.Leader == 0 || g.cl.Servers[g.Leader-1].until > g.cl.Now() {
		return false
	}
	_, err := g.runLocked(&copyset.Command{Op: copyset.OpRaiseAccess, Chunk: layout.ChunkID{Volume: copyID}, Access: access})
	if err != nil {
		g.cl.FindLocked(err)
	}
	return true
}

// Readmit lets an initiator register again.
func (m *metaserver) Readmit(initiator int) {
	m.Awake()
	m.cl.Mu.Lock()
	defer m.cl.Mu.Unlock()
	now := m.cl.MomentLocked()
	for _, p := range m.Preempted {
		if p.Initiator == initiator {
			p.To = min(p.To, now)
		}
	}
	m.changeLocked(initiator, false)
}
