package health

import (
	"slices"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A machine that has lost its system disk cannot be started, but its data is intact. Every remedy that leads to a removal
// or a salvage therefore first says how it joins again.

// rejoinRemedy says how a number of machines that are down return without their system disks.
func rejoinRemedy(machines int) action.Text {
	return action.Format("If %s lost only its system disk, reinstall it and join it again with its data disks (%s prints the command).",
		one(machines, "it has", "one has"), action.MachineToken.If(action.Otherwise))
}

// warnIntact names the alternative to a salvage, if the disks of the named chunkservers may be intact.
func (b *salvagePlan) warnIntact() {
	gone := slices.DeleteFunc(slices.Clone(b.fresh), func(id layout.ChunkserverID) bool {
		return b.MachineOf(id).GetState() != apistate.MachineDown && !b.Servers[id].Orphaned
	})
	if n := len(gone); n > 0 {
		b.warn("Do not salvage if the %s of %s %s intact: a reinstalled machine, or another one, joins with %s and nothing is lost "+
			"(%s prints the command).", one(n, "disk", "disks"), chunkserverList(gone), one(n, "is", "are"), one(n, "it", "them"),
			action.MachineToken.Plain())
	}
}
