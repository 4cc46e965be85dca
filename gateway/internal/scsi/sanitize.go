package scsi

import "github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"

// unfinishedSanitize returns the sense code of a SANITIZE that the previous release has begun, or NoSense. The command is not
// offered, because the store writes to new blocks, so the old data would stay on the disks.
func (a *attachment) unfinishedSanitize() sense.Code {
	r := a.unit.Reservations()
	switch {
	case r == nil || r.State.Sanitize == nil:
		return sense.NoSense
	case r.State.Sanitize.Runs():
		return sense.SanitizeInProgress
	}
	return sense.SanitizeFailed
}
