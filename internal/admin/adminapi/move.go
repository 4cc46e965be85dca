package adminapi

import (
	"fmt"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// Moving reports whether a move is running. m may be nil.
func Moving(m *metav1.VolumeMove) bool { return m.GetState() == metav1.MoveState_MOVE_STATE_RUNNING }

// MovePercent returns the progress of a running move. It stays below 100, because the total is an estimate.
func MovePercent(m *metav1.VolumeMove) int {
	return int(min(100*float64(m.GetDone())/float64(max(m.GetTotal(), 1)), 99))
}

// MovePlan says how much a move copies, and where to.
func MovePlan(m *metav1.VolumeMove) string {
	text := "about " + format.SizeWithUnit(m.GetTotal()) + " per replica"
	if n := m.GetSnapshots(); n > 0 {
		text += ", including " + format.Counted(n, "snapshot") + ","
	}
	return fmt.Sprintf("%s to %s in pool %s", text, format.Counted(m.GetCopysets(), "copyset"), m.GetPool())
}
