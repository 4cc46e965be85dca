package snapshots

import (
	"fmt"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestShares: a new snapshot or hold needs a share of its limit, and the renewal of a hold does not.
func TestShares(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.o.CheckShare = func(id layout.VolumeID, u Usage, count func(layout.VolumeID) int) error {
			if count(id) == 0 {
				return nil
			}
			return apierr.New(apierr.Exhausted, "%d of %d of %d", count(id), u.Used, u.Max)
		}
		for i, volume := range []string{"a", "b"} {
			taken, err := r.Create(t.Context(), &CreateRequest{Volumes: []string{volume}, Name: "first"})
			r.must(err)
			_, err = r.Create(t.Context(), &CreateRequest{Volumes: []string{volume}, Name: "second"})
			r.refused(err, fmt.Sprintf("1 of %d of %d", i+1, clusterMax))
			version := taken[0].Records[0].Version()
			for range 2 {
				r.must(r.Holds.Hold(t.Context(), version, "first"))
			}
			r.refused(r.Holds.Hold(t.Context(), version, "second"), fmt.Sprintf("1 of %d of %d", i+1, holdsMax))
		}
	})
}
