package adminapi

import (
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// StartAgain says how to start a cluster after its shutdown.
var StartAgain = action.Format("To start the cluster again, switch the machines on in any order, or run %s on each.", action.StartService)

// DrainProgress formats the drain of a machine.
func DrainProgress(m *metav1.Machine) Progress {
	d := m.GetDrain()
	p := Progress{Task: &metav1.Task{Error: d.GetError()}, Title: "machine " + m.GetName(), Amount: "-", Rate: "-", Left: "-", Percent: -1}
	p.setTransfer(&metav1.Transfer{
		DoneBytes: d.GetDoneBytes(), TotalBytes: d.GetTotalBytes(), BytesPerSecond: d.GetBytesPerSecond(), SecondsLeft: d.GetSecondsLeft(),
	})
	p.Kind = "drain" // only now, because the drain of a chunkserver also counts copysets
	return p
}

// stopNamesMax bounds the machines that OkToStopText lists.
const stopNamesMax = 5

// OkToStopText says which machine may be rebooted next, and when the others may. It completes "Ok to stop:".
func OkToStopText(s *metav1.OkToStop) action.Text {
	now, later, refused := s.GetMachines(), s.GetAfterCatchUp(), s.GetRefused()
	var text string
	switch {
	case len(later)+len(refused) == 0:
		return action.Words("any one machine")
	case len(now) == 0:
		text = "no machine now"
	case len(now) == 1:
		text = "only " + now[0]
	default:
		text = "one of " + format.Few(now, stopNamesMax)
	}

	if len(later) > 0 {
		text += "; " + format.Few(later, stopNamesMax) + " after the catch-up"
	}
	if s.GetSecondsLeft() > 0 {
		text += ", in about " + format.TimeLeft(s.GetSecondsLeft())
	}
	if len(refused) == 0 {
		return action.Words(text)
	}
	if len(now)+len(later) > 0 {
		text += "; not " + format.Few(refused, stopNamesMax)
	}
	return action.Format("%s (%s says why)", text, action.MachineOKToStop.With(refused[0]))
}
