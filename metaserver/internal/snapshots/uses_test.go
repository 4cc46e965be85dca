package snapshots

import (
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestLimitNamesTheTrash: at the limit, the refusal names the volumes in the trash that keep deleted snapshots, and no others.
func TestLimitNamesTheTrash(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		var bases []layout.Base
		for n := range uint64(perVolumeMax) {
			bases = append(bases, layout.Base{Volume: 1, Version: n + 1})
		}
		r.o.Writer.Lock()
		r.Use(nil, bases)
		r.o.Writer.Unlock()
		r.refused(r.create("x", "", "a"), "with --now, because a clone in the trash counts too")
		r.o.Writer.Lock()
		r.setLocked(&Record{Volume: farFirst + 1, Cut: 1000, State: Ready, Bases: bases[:1]}, true)
		r.o.Writer.Unlock()
		r.refused(r.create("x", "", "a"), "count too (1, with ids 11): purge them (ashlar volume purge 11)")
	})
}
