package gateway

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/handoverstate"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/portal"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// finishTimeout limits the wait for running commands in a handover. Sessions whose commands take longer are dropped.
const finishTimeout = time.Second

// applyTimeout limits the wait for exports that are being applied, while hosts are paused. Applying them can wait for a
// metaserver.
const applyTimeout = 400 * time.Millisecond

// Successor describes the build that a gateway hands over to.
type Successor struct {
	// Formats are the state formats that it reads.
	Formats []uint32
	// Level is the newest feature level that it supports.
	Level level.Level
}

// AsSuccessor describes this build.
func AsSuccessor() Successor { return Successor{Formats: handoverstate.Formats(), Level: level.Newest} }

// Handover is what a frozen gateway passes to its successor.
type Handover struct {
	// State is the argument of Resume. It contains secrets and the data of hosts.
	State []byte
	// Descriptors must be open under the same numbers in the successor. They have FD_CLOEXEC, and belong to the gateway.
	Descriptors []int
	// Since is when the gateway stopped starting commands.
	Since time.Time
	// Dropped counts the sessions that were closed because their commands did not finish.
	Dropped int
}

// HandOver freezes the gateway and calls replace, which replaces the process with the successor. It returns only if
// that was not possible. The gateway then continues to serve, and dropped counts the sessions that the attempt closed.
// ctx must end no later than that of Run.
func (g *Gateway) HandOver(ctx context.Context, to Successor, replace func(*Handover) error) (dropped int, err error) {
	g.handing.Lock()
	defer g.handing.Unlock()
	format, err := g.formatFor(to)
	if err = cmp.Or(ctx.Err(), err); err != nil {
		return 0, err
	}
	frozen, err := g.portal.Load().Freeze(ctx, finishTimeout)
	if err != nil {
		return 0, fmt.Errorf("cannot pause the sessions: %w", err)
	}
	defer frozen.Thaw()
	err = g.withState(frozen, format, replace)
	return len(frozen.Dropped), err
}

// formatFor returns the state format for a successor, or the reason why the gateway cannot hand over to it.
func (g *Gateway) formatFor(to Successor) (uint32, error) {
	if err := g.Ready(); err != nil {
		return 0, err
	}
	if need := level.Level(g.level.Load()); to.Level < need {
		return 0, fmt.Errorf("the installed binary supports feature level %d, and the cluster needs %d: install a newer release", to.Level, need)
	}
	format := handoverstate.Choose(handoverstate.Formats(), to.Formats)
	if format == 0 {
		return 0, fmt.Errorf("the installed binary reads the state formats %v, and the running one writes %v: install a release in between, or restart the gateway",
			to.Formats, handoverstate.Formats())
	}
	return format, nil
}

// withState stops everything that changes the state, and calls use with it. The unit attentions of the sessions thus
// belong to exactly the exports and reservations in the state.
func (g *Gateway) withState(frozen *portal.Frozen, format uint32, use func(*Handover) error) error {
	for deadline := time.Now().Add(applyTimeout); !g.mu.TryLock(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			return errors.New("the gateway is still applying a change of its targets: try again")
		}
	}
	defer g.mu.Unlock()
	defer g.volumes.HoldReservations()()
	learned := g.router.Learned()
	s := &handoverstate.Gateway{
		Registration: g.registration, Exports: g.mu.exports, History: *g.history.Load(), Level: g.level.Load(),
		Leaders: map[uint64]uint64{}, LostChunkservers: layout.Numbers(learned.Lost),
	}
	for id, leader := range learned.Leaders {
		s.Leaders[uint64(id)] = uint64(leader)
	}
	h := &Handover{Since: frozen.Since}
	var err error
	if s.Portal, h.Descriptors, err = frozen.State(); err != nil {
		return fmt.Errorf("cannot save the sessions: %w", err)
	}
	for _, fd := range h.Descriptors {
		s.Descriptors = append(s.Descriptors, int32(fd))
	}
	h.Dropped = len(frozen.Dropped)
	if s.Units, err = g.unitsLocked(); err != nil {
		return err
	}
	var thaw func()
	s.Volumes, thaw = g.volumes.Freeze()
	defer thaw()
	if h.State, err = handoverstate.Encode(s, format); err != nil {
		return fmt.Errorf("cannot encode the state: %w", err)
	}
	return use(h)
}

// unitsLocked returns the state of the logical units.
func (g *Gateway) unitsLocked() (units []*handoverstate.Unit, err error) {
	for _, v := range g.mu.exports.GetVolumes() {
		u := g.registry.Unit(v.GetId())
		if u == nil {
			continue
		}
		r := u.Reservations()
		m := &handoverstate.Unit{Volume: v.GetId(), Capacity: int64(u.Blocks() << u.Shift()), AccessGeneration: r.Access}
		if m.Reservations, err = json.Marshal(r.State); err != nil {
			return nil, fmt.Errorf("cannot save the reservations of volume %d: %w", v.GetId(), err)
		}
		units = append(units, m)
	}
	return units, nil
}
