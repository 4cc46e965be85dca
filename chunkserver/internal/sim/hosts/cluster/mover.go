package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// mover moves the volume again and again, with the real cut.Switch and cut.Release. Between its steps it may stall, give
// up or die, and its metadata may be restored to an earlier state. One goroutine owns it.
type mover struct {
	cl   *Cluster
	rand *rand.Rand
	// done is closed when the last move has ended.
	done chan struct{}

	// to is the copy that is being written, or nil. It equals the version copied, except for the blocks that differ in
	// the version begun.
	to            *layout.Map
	copied, begun uint64
	// switching is the number of a switch that has to be committed or released, or 0.
	switching uint64
	// garbage are the copies that have to be deleted.
	garbage []*layout.Map
	// history are the placements that were committed.
	history []*layout.Map

	// number is the last one of a version. epoch, access and seq are the last ones of the writes to the copy.
	number uint64
	access layout.AccessGeneration
	epoch  layout.Epoch
	seq    layout.Seq
	// seen has the time at which each exchange was first seen.
	seen map[uint64]time.Duration
}

// The reasons for which the mover interrupts its work.
var (
	errGivenUp  = errors.New("the switch is given up")
	errDied     = errors.New("the mover has died")
	errRestored = errors.New("the metadata is restored")
)

const (
	// attemptPauseMax is the longest time between two attempts to switch. After the last fault it is calmPause.
	attemptPauseMax, calmPause = 1500 * time.Millisecond, 10 * time.Second
	// stallMax is the longest stall of the mover, and successorMax the longest time until a dead one is replaced.
	stallMax, successorMax = 2 * time.Second, 3 * time.Second
	// An exchange delays the switch for exchangeMax, and is looked for every exchangePoll.
	exchangeMax, exchangePoll = 3 * time.Minute, 50 * time.Millisecond
	// lastMoveMax limits the time for the last move after the last fault.
	lastMoveMax = 2 * exchangeMax
)

// startMover starts the mover.
func (cl *Cluster) startMover() {
	m := &mover{cl: cl, rand: cl.Rand(streamMover, 0), done: make(chan struct{}), history: []*layout.Map{cl.Meta.placement}, seen: map[uint64]time.Duration{}}
	ctx, cancel := context.WithCancel(context.Background())
	cl.moved = m.done
	cl.stopMover = cancel
	cl.Tasks.Go(func() { m.run(ctx) })
}

// AwaitLastMove waits for the move that completes after the last fault, if the run has moves.
func (cl *Cluster) AwaitLastMove() {
	if !cl.opts.Moves {
		return
	}
	late := time.NewTimer(lastMoveMax)
	defer late.Stop()
	select {
	case <-cl.moved:
	case <-late.C:
		cl.Mu.Lock()
		defer cl.Mu.Unlock()
		cl.FindLocked(fmt.Errorf("no move has completed %v after the last fault", lastMoveMax))
	}
}

// run moves the volume until a move has completed after the last fault.
func (m *mover) run(ctx context.Context) {
	defer close(m.done)
	for pause := Drawn(m.rand, 0, attemptPauseMax); sleep(ctx, pause) == nil; {
		last := m.cl.calm()
		err := m.attempt(ctx)
		m.cl.Logf("the attempt to switch ends: %v", err)
		m.tidy(ctx, err)
		if last && err == nil {
			return
		}
		pause = Drawn(m.rand, 0, attemptPauseMax)
		if last {
			pause = calmPause
		}
	}
}

// tidy finishes an attempt that ended with err. Afterwards the volume is not sealed, and there is no garbage.
func (m *mover) tidy(ctx context.Context, err error) {
	for ctx.Err() == nil {
		switch {
		case errors.Is(err, errRestored):
			m.restore(ctx)
		case errors.Is(err, errDied):
			_ = sleep(ctx, Drawn(m.rand, 0, successorMax)) // the loop ends with ctx
		}
		err = m.release(ctx)
		if err == nil {
			err = m.collect(ctx)
		}
		if err == nil {
			return
		}
	}
}

// mishapOneIn: at one in so many points between steps, something happens to the mover.
const mishapOneIn = 12

// mishap is a point between two steps. It may stall, or return a reason to stop.
func (m *mover) mishap() error {
	m.cl.Meta.Awake()
	if m.cl.calm() || m.rand.IntN(mishapOneIn) > 0 {
		return nil
	}
	switch m.rand.IntN(6) {
	case 0:
		return errRestored
	case 1:
		return errDied
	case 2, 3:
		return errGivenUp
	}
	time.Sleep(Drawn(m.rand, 0, stallMax))
	return nil
}

// holdResponses may keep the chunkservers' responses from a gateway, so that its requests are unanswered during the switch.
func (m *mover) holdResponses() {
	if m.cl.calm() || m.rand.IntN(2) == 0 {
		return
	}
	gw := m.cl.Gateways[m.rand.IntN(Gateways)]
	d := Drawn(m.rand, 0, 2*attemptMax)
	m.cl.Logf("gateway %d gets no responses for %v", gw.ID, d)
	m.cl.Mu.Lock()
	for _, l := range gw.Links {
		if l != nil {
			l.Wire.down.Held = m.cl.Now() + d
		}
	}
	m.cl.Mu.Unlock()
	time.Sleep(Drawn(m.rand, 0, restMax))
}

// preempt may have an initiator lose its reservation for a while, at a moment that the nemesis would rarely hit.
func (m *mover) preempt() {
	if m.cl.calm() || !m.cl.Plan.Reserved || m.rand.IntN(4) > 0 {
		return
	}
	initiator := 1 + m.rand.IntN(m.cl.Plan.hosts)
	m.cl.Logf("initiator %d is preempted", initiator)
	m.cl.Meta.Preempt(initiator)
	m.cl.After(Drawn(m.rand, stallMax, 2*stallMax), func() { m.cl.Meta.Readmit(initiator) })
}

// attempt tries to switch to the next copy.
func (m *mover) attempt(ctx context.Context) error {
	from := m.cl.Meta.current()
	if m.to == nil {
		m.to = m.choose(from)
		m.copied = 0
		m.begun = 0
	}
	if err := m.fenceCopy(ctx); err != nil {
		return err
	}
	if err := m.copy(ctx, from); err != nil {
		return err
	}
	m.preempt()
	m.holdResponses()
	m.number++
	m.switching = m.number
	var access layout.AccessGeneration
	err := cut.Switch(ctx, m.sender(from, m.switching), cut.SwitchQuick, func(ctx context.Context) error {
		m.begun = m.switching
		if err := m.copy(ctx, from); err != nil {
			return err
		}
		access = m.cl.Meta.access()
		if m.cl.opts.Bug != AccessNotCopied {
			if err := m.raiseAccess(ctx, m.to, access); err != nil {
				return err
			}
		}
		return m.awaitExchanges(ctx, from)
	})
	if err != nil {
		return err
	}
	if err := m.mishap(); err != nil {
		return err
	}
	m.preempt()
	return m.commit(from, access)
}

// choose returns the placement of a new copy. Half of them avoid the copysets of the old one.
func (m *mover) choose(from *layout.Map) *layout.Map {
	var ids []layout.CopysetID
	disjoint := m.rand.IntN(2) == 0
	for _, i := range m.rand.Perm(len(m.cl.Copysets)) {
		if id := m.cl.Copysets[i].ID; !disjoint || !slices.Contains(copysetsOf(from), id) {
			ids = append(ids, id)
		}
	}
	m.cl.Mu.Lock()
	defer m.cl.Mu.Unlock()
	return m.cl.addCopyLocked(ids[:m.cl.Plan.copysets])
}

// fenceCopy makes the copy reject the writes of earlier attempts.
func (m *mover) fenceCopy(ctx context.Context) error {
	if m.epoch == 0 || m.cl.opts.Bug != CopyUnfenced {
		m.epoch++
	}
	m.access = m.cl.Meta.access()
	return m.toAll(ctx, m.to, copyset.Command{
		Op: copyset.OpRaise, Chunk: layout.ChunkID{Volume: m.to.CopyID()}, Initiator: layout.FirstBulkInitiator, Fence: layout.Fence{Epoch: m.epoch},
		Access: m.access,
	})
}

// copy makes the copy equal to the version begun.
func (m *mover) copy(ctx context.Context, from *layout.Map) error {
	if m.begun == m.copied {
		return nil
	}
	var writes []addressed
	for block := range int64(Blocks) {
		source, _ := from.Locate(block*layout.BlockSize, layout.BlockSize)
		target, _ := m.to.Locate(block*layout.BlockSize, layout.BlockSize)
		value := m.cl.valueAt(source, m.begun)
		if value == m.cl.valueAt(source, m.copied) {
			continue
		}
		m.seq++
		c := copyset.Command{
			Op: copyset.OpWrite, Chunk: target.Chunk, Offset: target.Offset, Length: layout.BlockSize, Initiator: layout.FirstBulkInitiator,
			Fence: layout.Fence{Epoch: m.epoch}, Access: m.access, Seq: m.seq, Payload: make([]byte, layout.BlockSize),
		}
		put(c.Payload, value)
		writes = append(writes, addressed{target.Copyset, c})
	}
	if err := m.send(ctx, writes); err != nil {
		return err
	}
	m.copied = m.begun
	return nil
}

func (m *mover) raiseAccess(ctx context.Context, at *layout.Map, access layout.AccessGeneration) error {
	return m.toAll(ctx, at, copyset.Command{Op: copyset.OpRaiseAccess, Chunk: layout.ChunkID{Volume: at.CopyID()}, Access: access})
}

// awaitExchanges waits until the paused copy remembers no compare and write that an initiator may retry.
func (m *mover) awaitExchanges(ctx context.Context, from *layout.Map) error {
	for m.cl.opts.Bug != ExchangesIgnored {
		recent := false
		for _, info := range m.cl.inspect(from) {
			for _, id := range info.Exchanges {
				if m.seen[id] == 0 {
					m.seen[id] = m.cl.Now()
				}
				recent = recent || m.cl.Now()-m.seen[id] < exchangeMax
			}
		}
		if !recent {
			break
		}
		if err := sleep(ctx, exchangePoll); err != nil {
			return err
		}
	}
	return nil
}

// commit stores the new placement, unless the access generation has changed.
func (m *mover) commit(from *layout.Map, access layout.AccessGeneration) error {
	m.cl.Mu.Lock()
	defer m.cl.Mu.Unlock()
	if m.cl.Meta.state.access != access && m.cl.opts.Bug != AccessUnchecked {
		return errGivenUp
	}
	m.cl.Meta.placeLocked(m.to)
	m.cl.Stats.Moves++
	m.history = append(m.history, m.to)
	if m.cl.opts.Bug != SwitchUnsealed { // the deletion would reveal that bug without a wrong response
		m.garbage = append(m.garbage, from)
	}
	m.to = nil
	m.switching = 0
	return nil
}

// release ends a switch that was not committed.
func (m *mover) release(ctx context.Context) error {
	if m.switching == 0 {
		return nil
	}
	send := m.sender(m.cl.Meta.current(), m.switching)
	err := cut.Release(ctx, send)
	if errors.Is(err, errRejected) {
		err = send(ctx, cut.Drop, attemptMax)
	}
	if err != nil {
		return err
	}
	m.switching = 0
	m.cl.Mu.Lock()
	defer m.cl.Mu.Unlock()
	m.cl.Stats.Released++
	return nil
}

// collect deletes the garbage.
func (m *mover) collect(ctx context.Context) error {
	for len(m.garbage) > 0 {
		old := m.garbage[0]
		if err := m.toAll(ctx, old, copyset.Command{Op: copyset.OpDeleteVolume, Chunk: layout.ChunkID{Volume: old.CopyID()}}); err != nil {
			return err
		}
		m.garbage = m.garbage[1:]
	}
	return nil
}

// restore replaces the placement with one of the last three, and finds the volume's copy through the seals. Epochs and
// reservations stay: package setback restores those.
func (m *mover) restore(ctx context.Context) {
	at := m.history[len(m.history)-1-m.rand.IntN(min(len(m.history), 3))]
	access := m.cl.Meta.beginRestore(at)
	m.cl.Logf("the metadata is restored to copy %d", at.CopyID())
	_ = sleep(ctx, lateMax) // no request of the old metaserver is in transit any more
	for ctx.Err() == nil {
		// This entry follows all that the old metaserver has left in the logs, so no seal changes after the inspection.
		if m.raiseAccess(ctx, at, access) != nil {
			continue
		}
		next, seal := successorOf(m.cl.inspect(at))
		if next == 0 {
			m.switching = seal
			break
		}
		m.garbage = append(m.garbage, at)
		at = m.cl.copyOf(next)
	}
	if m.to != nil && m.to != at {
		m.garbage = append(m.garbage, m.to)
	}
	if m.to == at {
		m.history = append(m.history, at)
	}
	m.to = nil
	m.cl.Meta.endRestore(at)
}

// successorOf returns the copy that has replaced the one described by infos. If none has, it returns the number of a seal
// that has to end, or 0.
func successorOf(infos []copyset.VolumeInfo) (next layout.VolumeID, seal uint64) {
	all := true
	for _, info := range infos {
		switch {
		case info.Successor == 0:
			all = false
		case info.Access == layout.DeletedAccess:
			return info.Successor, 0
		default:
			seal = info.Versions[len(info.Versions)-1].Number
		}
	}
	if all {
		return infos[0].Successor, 0
	}
	return 0, seal
}
