package backend

import (
	"errors"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// codes has the errors that stand for one sense code.
var codes = []struct {
	err  error
	code sense.Code
}{
	{ErrSanitizing, sense.SanitizeInProgress},
	{ErrRollback, sense.BecomingReady},
	{ErrSnapshots, sense.CommandSequenceError},
	{ErrStaleEpoch, sense.CommandsClearedByServer},
	{ErrNoSpace, sense.SpaceAllocationFailed},
	{ErrAccessRevoked, sense.AccessDenied},
	{ErrGone, sense.LogicalUnitNotSupported},
}

// SenseOf returns the sense code of an error. It returns NoSense if the answer depends on the command, and for an
// unknown error.
func SenseOf(err error) sense.Code {
	for _, c := range codes {
		if errors.Is(err, c.err) {
			return c.code
		}
	}
	return sense.NoSense
}
