package backend

import (
	"errors"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// codes lists the errors that map to a single sense code.
var codes = []struct {
	err  error
	code sense.Code
}{
	{ErrSanitize, sense.SanitizeFailed},
	{ErrRollback, sense.BecomingReady},
	{ErrStaleEpoch, sense.CommandsClearedByServer},
	{ErrNoSpace, sense.SpaceAllocationFailed},
	{ErrAccessRevoked, sense.AccessDenied},
	{ErrGone, sense.LogicalUnitNotSupported},
}

// SenseOf returns the sense code for an error. It returns NoSense if the code depends on the command or the error is
// unknown.
func SenseOf(err error) sense.Code {
	for _, c := range codes {
		if errors.Is(err, c.err) {
			return c.code
		}
	}
	return sense.NoSense
}

// StatusOf returns the status for an error without sense data, and GOOD for all other errors.
func StatusOf(err error) sam.Status {
	switch {
	case errors.Is(err, ErrReservationConflict):
		return sam.StatusReservationConflict
	case errors.Is(err, ErrBusy):
		return sam.StatusBusy
	}
	return sam.StatusGood
}
