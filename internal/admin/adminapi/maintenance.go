package adminapi

import metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"

// StartAgain says how to start a cluster after its shutdown.
const StartAgain = "To start the cluster again, switch the machines on in any order, or run systemctl start ashlar on each."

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
