package level

import "errors"

// ErrTooOld means that the stored data of a cluster is at a level below Oldest. Every refusal of such a cluster wraps it.
var ErrTooOld = errors.New("the cluster is at a feature level from before release 0.6.0: stop all daemons, " +
	`install this release everywhere, start them, and run "ashlar cluster upgrade finish --offline"`)
