package apistate

import (
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// DriveStates are the values of DriveHealth.State, best first.
var DriveStates = []string{DriveOK, DriveUnknown, DriveWorn, DriveFailing}

// WorstDrive returns the drive in the worst state, or nil if there is none.
func WorstDrive(drives []*metav1.DriveHealth) *metav1.DriveHealth {
	if len(drives) == 0 {
		return nil
	}
	return slices.MaxFunc(drives, func(a, b *metav1.DriveHealth) int {
		return slices.Index(DriveStates, a.GetState()) - slices.Index(DriveStates, b.GetState())
	})
}

// NeedsReplacement reports whether a drive is worn or failing.
func NeedsReplacement(d *metav1.DriveHealth) bool {
	return d.GetState() == DriveWorn || d.GetState() == DriveFailing
}

// Replacements returns the devices that can replace a disk: the free drives of its machine that have a serial number
// of their own, are neither worn nor failing, and can hold its data.
func Replacements(disk *metav1.Disk, devices []*metav1.OtherDevice) []*metav1.OtherDevice {
	local := slices.DeleteFunc(slices.Clone(devices), func(d *metav1.OtherDevice) bool { return d.GetMachine() != disk.GetMachine() || !d.GetFree() })
	serials := map[string]int{}
	for _, d := range local {
		serials[d.GetSerial()]++
	}
	return slices.DeleteFunc(local, func(d *metav1.OtherDevice) bool {
		return d.GetSerial() == "" || serials[d.GetSerial()] > 1 || NeedsReplacement(d.GetHealth()) || d.GetSize() < disk.GetUsed()
	})
}

// ErasureOf returns the erasure of a removed disk's drive, or nil if no disk agent reports one.
func ErasureOf(list *metav1.ListDisksReply, disk uint64) *metav1.DriveErasure {
	if i := slices.IndexFunc(list.GetErasures(), func(e *metav1.DriveErasure) bool { return e.GetDisk() == disk }); i >= 0 {
		return list.GetErasures()[i]
	}
	return nil
}
