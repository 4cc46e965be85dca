package auth

import (
	"math"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Machines ignore a State below their own revision, which a lost history has raised under a wrong clock.
func TestRevisionExceedsThoseOfMachines(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		b := newBench(t)
		report := func(name string, revision uint64) {
			from := &trust.Caller{Machine: trust.Machine{ID: b.Find(name).ID, Name: name}}
			_, err := b.Followers.Follow(t.Context(), from, &Report{Daemon: "gateway", Revision: revision, Time: b.now})
			b.must(err)
		}
		for years, name := range []string{"a", "b"} {
			lost := uint64(b.now.AddDate(years+1, 0, 0).UnixMilli())
			report(name, lost)
			if got := b.State().Revision; got <= lost {
				t.Errorf("the revision is %d, but %s has %d", got, name, lost)
			}
		}

		before := b.State().Revision
		report("c", math.MaxUint64)
		report("c", math.MaxUint64)
		if got := b.State().Revision; got <= before || got > before+2+revisionStepMax {
			t.Errorf("a false report has changed the revision from %d to %d", before, got)
		}
	})
}
