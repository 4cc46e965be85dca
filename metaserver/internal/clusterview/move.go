package clusterview

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
)

var moveStates = map[catalog.MoveState]metav1.MoveState{
	catalog.MoveRunning:  metav1.MoveState_MOVE_STATE_RUNNING,
	catalog.MoveDone:     metav1.MoveState_MOVE_STATE_DONE,
	catalog.MoveCanceled: metav1.MoveState_MOVE_STATE_CANCELED,
	catalog.MoveFailed:   metav1.MoveState_MOVE_STATE_FAILED,
}

// Move converts a move or its plan to the API message.
func Move(m *catalog.Move) *metav1.VolumeMove {
	return &metav1.VolumeMove{
		Id: uint64(m.ID), State: moveStates[m.State], Pool: m.Pool, Copysets: uint32(len(m.Copysets)), Snapshots: uint32(m.Snapshots),
		Done: m.Done, Total: m.Total, StartedUnixMs: m.StartedUnixMs, EndedUnixMs: m.EndedUnixMs, Error: m.Failure, Slowed: m.Limit.Limited(),
	}
}

// move returns the last move of a volume with what it is waiting for, or nil.
func (p *View) move(v *catalog.VolumeRecord) *metav1.VolumeMove {
	if v.Move.ID == 0 {
		return nil
	}
	out := Move(&v.Move)
	if v.Move.Running() {
		trouble := p.Catalog.MoveTroubles[v.Move.ID]
		out.Error = trouble.Text
		out.WaitsForGateway = trouble.Gateway
	}
	if v.Move.State == catalog.MoveDone && v.Copy == v.Move.ID {
		out.Copysets = uint32(len(v.Ranges[0].Copysets))
	}
	return out
}
