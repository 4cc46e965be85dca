package testcluster

import metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"

// systemDiskSize is the size of a machine's system disk, in bytes.
const systemDiskSize = 100 << 30

// FillSystemDisk makes the machine report that its system disk is some percent full, or ends the reports if that is 0.
// No write fails. Only supervisors send such reports, so the machine counts as supervised until a minute after the last.
// See Supervise for what it needs.
func (m *Machine) FillSystemDisk(percent int) {
	m.cluster.t.Helper()
	if percent == 0 {
		m.endReports()
		return
	}
	m.startReports([]*metav1.SystemDisk{{Dir: "/var/lib/ashlar", Capacity: systemDiskSize, Used: systemDiskSize / 100 * uint64(percent)}})
}
