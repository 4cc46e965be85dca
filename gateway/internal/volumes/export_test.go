package volumes

import (
	"context"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// change requests a change after the queued requests, and returns the resulting reservations.
func (r *reserver) change(ctx context.Context, id layout.VolumeID, q *reservation.Request) (reservation.Status, *backend.Reservations, error) {
	return r.changeWith(ctx, id, q)
}
