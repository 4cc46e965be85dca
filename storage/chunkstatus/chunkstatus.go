// Package chunkstatus puts the status of a copyset's response into words for an administrator.
package chunkstatus

import (
	"fmt"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// reasons complete the sentence "copyset N".
var reasons = map[chunkwire.Status]string{
	chunkwire.NotLeader:     "is changing its leader",
	chunkwire.NoSuchCopyset: "is not on the disk that was asked",
	chunkwire.StaleFence:    "has a newer writer of the volume",
	chunkwire.StaleAccess:   "has newer access rights for the volume",
	chunkwire.Miscompare:    "has other data than expected",
	chunkwire.NoSpace:       "is on a full disk",
	chunkwire.Checksum:      "has a damaged block",
	chunkwire.Busy:          "is too busy",
	chunkwire.Forgotten:     "has got the request too late",
	chunkwire.Invalid:       "finds the request invalid",
	chunkwire.NotReady:      "has no leader that is ready",
	chunkwire.BadVersion:    "runs a release that does not know the request",
	chunkwire.IO:            "is on a disk that has failed",
	chunkwire.StaleCut:      "no longer has the snapshot",
	chunkwire.Sealed:        "is handing the volume over to its copy",
	chunkwire.Unfilled:      "has not been filled with the volume's data yet",
}

// Error returns the error for a response that its caller has no better words for.
func Error(c layout.CopysetID, r *chunkwire.Result) error {
	reason, known := reasons[r.Status]
	if !known {
		reason = fmt.Sprintf("has responded with status %d of a later release", r.Status)
	}
	if r.Message != "" {
		reason += " (" + r.Message + ")"
	}
	return fmt.Errorf("copyset %d %s: try again, and see ashlar status if it fails again", c, reason)
}
