package machine

import (
	"errors"
	"slices"

	"github.com/ashlar-storage/ashlar/chunkserver"
)

// errOldDisks is one line of under 500 bytes, because the running supervisor shows no more.
var errOldDisks = errors.New(`the cluster's feature level is too low for a rolling upgrade to this release. First run ` +
	`"ashlar cluster upgrade cancel". If the cluster runs release 0.6.0, then run "ashlar cluster upgrade finish", and start again. ` +
	`Otherwise stop all daemons, install this release everywhere, start them, and run "ashlar cluster upgrade finish --offline"`)

// checkDiskFormats refuses to take over the daemons of a cluster below level.Oldest, whose chunkservers would not start again.
// One disk with the current format shows that the cluster has that level, so a failed disk that has missed it is no obstacle.
func checkDiskFormats(c *Config) error {
	current := func(d Disk) bool {
		old, _ := chunkserver.HasOldFormat(d.Dir) // the chunkserver reports a disk that cannot be read
		return !old
	}
	if len(c.Disks) == 0 || slices.ContainsFunc(c.Disks, current) {
		return nil
	}
	return errOldDisks
}
