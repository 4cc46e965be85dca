package catalog

import (
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
)

// TestOvercommitOfClones: clones and imports count in full, although they use no space yet.
func TestOvercommitOfClones(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.overcommit = 2
		r.must(r.clone(t.Context(), "a", "b"))
		if err := r.clone(t.Context(), "a", "c"); !apierr.Is(err, apierr.Exhausted) {
			t.Errorf("a clone above the limit: %v", err)
		}
		_, err := r.Volumes.Create(t.Context(), VolumeSpec{Name: "d", Geometry: placement.Geometry{Size: 4 << 20}, Import: true})
		if !apierr.Is(err, apierr.Exhausted) {
			t.Errorf("an import above the limit: %v", err)
		}
	})
}
