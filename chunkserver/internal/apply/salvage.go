package apply

import "errors"

// errAheadOfSalvage means that a block was repaired with entries that the salvaged log does not have.
var errAheadOfSalvage = errors.New("apply: a repaired block is newer than the salvaged log; restart the chunkserver to repair it again")

// endHistory prepares for a salvage at the given index. From there on the log differs from that of the old members, so
// nothing that they sent about later entries may be used.
func (c *Content) endHistory(index uint64) error {
	if c.floor.Load() >= index {
		return errAheadOfSalvage
	}
	c.data.found = nil
	return nil
}
