package machine

import (
	"errors"

	"github.com/ashlar-storage/ashlar/chunkserver"
)

// errOldDisks is one line of under 500 bytes, because the running supervisor shows no more.
var errOldDisks = errors.New(`the cluster's feature level is too low for a rolling upgrade to this release. First run ` +
	`"ashlar cluster upgrade cancel". If the cluster runs release 0.6.0, then run "ashlar cluster upgrade finish", and start again. ` +
	`Otherwise stop all daemons, install this release everywhere, start them, and run "ashlar cluster upgrade finish --offline"`)

// checkDiskFormats refuses to take over the daemons of a cluster below level.Oldest, whose chunkservers would not start again.
// One disk with the current format shows that the cluster has that level, so a failed disk that has missed it is no obstacle.
// A disk that is missing, blank or unreadable shows nothing.
func checkDiskFormats(c *Config) error {
	var refusal error
	for _, d := range c.Disks {
		old, err := chunkserver.HasOldFormat(d.Dir)
		if err != nil {
			continue
		}
		if !old {
			return nil
		}
		refusal = errOldDisks
	}
	return refusal
}
