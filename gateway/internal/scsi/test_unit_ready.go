package scsi

import "context"

// testUnitReady is TEST UNIT READY (SPC-4 6.47). Pending unit attentions, a SANITIZE and a rollback were
// reported before this runs.
func testUnitReady(context.Context, *attachment, *Command) {}
