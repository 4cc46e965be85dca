package catalog

import (
	"errors"
	"maps"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestNoReservationBeforeUpgrade: disks of the previous release would not keep the space.
func TestNoReservationBeforeUpgrade(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		if _, err := r.Volumes.Reserve(t.Context(), "a", true); !errors.Is(err, ErrReserveLevel) || r.volume("a").Reserved() {
			t.Errorf("the reservation has ended with %v", err)
		}
	})
}

// TestReservedSizes: chunks that a failed resize has left are not reserved, and a deleted volume has no reservation.
func TestReservedSizes(t *testing.T) {
	const chunk = 1 << 20
	v := VolumeRecord{ChunkSize: chunk, StripeUnit: chunk, StripeCount: 1, Ranges: []layout.Range{
		{First: 0, Chunks: 3, Copysets: []layout.CopysetID{1, 2}}, {First: 3, Chunks: 2, Copysets: []layout.CopysetID{2, 3}},
	}}
	for _, c := range []struct {
		size, reserved int64
		deleting       bool
		want           map[layout.CopysetID]uint64
	}{
		{3 * chunk, 0, false, nil},
		{3 * chunk, 3 * chunk, true, nil},
		{3*chunk - 512, 3*chunk - 512, false, map[layout.CopysetID]uint64{1: 2 * chunk, 2: chunk}},
		{4 * chunk, chunk, false, map[layout.CopysetID]uint64{1: 2 * chunk, 2: 2 * chunk}},
		{3 * chunk, 5 * chunk, false, map[layout.CopysetID]uint64{1: 2 * chunk, 2: 2 * chunk, 3: chunk}},
	} {
		v.Size, v.ReservedSize, v.Deleting = c.size, c.reserved, c.deleting
		if got := v.reservedSizes(); !maps.Equal(got, c.want) {
			t.Errorf("%+v: %v", c, got)
		}
	}
}
