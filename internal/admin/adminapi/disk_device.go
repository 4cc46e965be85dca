package adminapi

import (
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// DiskDevice returns the device by which an administrator knows a disk. For one that ashlar has encrypted, that is its drive
// and not its mapping.
func DiskDevice(l *metav1.DiskLocation) string {
	if strings.HasPrefix(l.GetDevice(), "/dev/mapper/ashlar-") && l.GetEncrypted() && len(l.GetDrives()) == 1 {
		return l.GetDrives()[0].GetDevice()
	}
	return l.GetDevice()
}
