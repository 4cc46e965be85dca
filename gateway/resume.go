package gateway

import (
	"encoding/json"
	"fmt"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/handoverstate"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/portal"
	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// Resume takes over the sockets and the state of a predecessor (Handover.State), and returns the number of sessions. It
// needs no metaserver. Call it at most once, and then Run.
//
// No socket is touched and nothing is sent to the store before Run. So after an error, another Gateway can resume the
// same state.
func (g *Gateway) Resume(state []byte) (sessions int, err error) {
	s, err := handoverstate.Decode(state)
	if err != nil {
		return 0, err
	}
	if err := checkPredecessor(s); err != nil {
		return 0, err
	}

	meta, err := g.dial()
	if err != nil {
		return 0, err
	}
	g.assemble(meta, s.GetRegistration())
	if err := g.restore(s); err != nil {
		g.close()
		return 0, err
	}
	return g.stats().Sessions, nil
}

func (g *Gateway) restore(s *handoverstate.Gateway) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.history.Store(new(s.GetHistory())) // a copy, so that the state and the hosts' data in it can be freed
	g.level.Store(s.GetLevel())
	_, scope := g.index.next(s.GetExports())
	e, err := g.restoreExportsLocked(s)
	if err != nil {
		return fmt.Errorf("cannot restore the exports: %w", err)
	}
	if g.restored, err = g.volumes.Restore(s.GetVolumes()); err != nil {
		return fmt.Errorf("cannot restore %w", err)
	}
	var fds []int
	for _, fd := range s.GetDescriptors() {
		fds = append(fds, int(fd))
	}
	p, err := portal.Resume(g.portalConfig(), g.registry, g.log, s.GetPortal(), fds)
	if err != nil {
		return err
	}
	g.finishExportsLocked(s.GetExports(), e, scope) // before the portal is set: the predecessor has announced the redirects
	g.portal.Store(p)
	return nil
}

// restoreExportsLocked applies the predecessor's exports, with the reservations and capacities that its logical units had.
func (g *Gateway) restoreExportsLocked(s *handoverstate.Gateway) (*exports, error) {
	e, err := g.convert(s.GetExports())
	if err != nil {
		return nil, err
	}
	if len(s.GetUnits()) != len(e.volumes) {
		return nil, fmt.Errorf("%d volumes have %d logical units", len(e.volumes), len(s.GetUnits()))
	}
	for _, u := range s.GetUnits() {
		r := &backend.Reservations{Access: u.GetAccessGeneration(), State: &reservation.State{}}
		if json.Unmarshal(u.GetReservations(), r.State) != nil || !r.State.Valid() || e.targets.Reservations[u.GetVolume()] == nil {
			return nil, fmt.Errorf("the reservations of volume %d are invalid", u.GetVolume())
		}
		e.targets.Reservations[u.GetVolume()] = r
	}
	g.router.Learn(newLearned(s))
	g.router.SetDirectory(e.directory)
	g.mu.salvaged.missed(s.GetExports())
	g.volumes.Update(e.volumes, e.allows)
	g.volumes.SetLimits(e.limits, e.gatewaysUp)
	if err := g.registry.Apply(e.targets); err != nil {
		return nil, err
	}
	for _, u := range s.GetUnits() {
		if err := g.registry.Unit(u.GetVolume()).ForceCapacity(u.GetCapacity()); err != nil {
			return nil, err
		}
	}
	return e, nil
}

func newLearned(s *handoverstate.Gateway) chunkclient.Learned {
	l := chunkclient.Learned{Leaders: map[layout.CopysetID]layout.ChunkserverID{}}
	for id, leader := range s.GetLeaders() {
		l.Leaders[layout.CopysetID(id)] = layout.ChunkserverID(leader)
	}
	for _, id := range s.GetLostChunkservers() {
		l.Lost = append(l.Lost, layout.ChunkserverID(id))
	}
	return l
}
