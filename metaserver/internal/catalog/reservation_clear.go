package catalog

import (
	"context"
	"slices"
	"strings"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// ReservationReport has the reservations of a volume, and who may use the volume at the same instant.
type ReservationReport struct {
	Volume *VolumeRecord
	State  *reservation.State
	// Targets are those that map the volume.
	Targets []*TargetRecord
}

// HasAccess reports whether a target of the volume allows an initiator.
func (r *ReservationReport) HasAccess(initiator string) bool {
	return slices.ContainsFunc(r.Targets, func(t *TargetRecord) bool { return t.admits(initiator) })
}

// Report returns the reservations of a volume for an administrator. It waits for no copyset.
func (rs *Reservations) Report(name string) (*ReservationReport, error) {
	rs.mu.RLock()
	defer rs.mu.RUnlock()
	return rs.report(name)
}

// report is Report for a caller that holds the turn or the lock.
func (rs *Reservations) report(name string) (*ReservationReport, error) {
	v, err := rs.cat.Volumes.named(name)
	if err != nil {
		return nil, err
	}
	return &ReservationReport{Volume: v, State: rs.of(v).State, Targets: rs.cat.Targets.mapping(v.ID)}, nil
}

// Clear removes the reservation and the registrations of a volume, and returns them. Unless expected is empty, it fails
// if an initiator that is not in that list would lose one.
//
// It takes its turn like the request of a host, which therefore applies to the state either before or after it. It raises
// the access generation, so that a gateway that misses the change stops confirming the old reservation. Clear does not
// wait for the copysets, but hosts do (Await).
func (rs *Reservations) Clear(ctx context.Context, name string, expected []string) (*ReservationReport, error) {
	var before *ReservationReport
	err := rs.cat.w.Update(ctx, func(x *metastore.Tx) (err error) {
		before, err = rs.report(name)
		if err != nil {
			return err
		}
		v := before.Volume
		for _, initiator := range before.State.Initiators() {
			isExpected := func(other string) bool { return strings.EqualFold(other, initiator) }
			if len(expected) > 0 && !slices.ContainsFunc(expected, isExpected) {
				return apierr.New(apierr.Precondition, "nothing was cleared, because %s has since registered with volume %q or reserved it: "+
					"check that host (ashlar volume reservation show %[2]s)", initiator, v.Name)
			}
		}
		if next := before.State.Cleared(); next != before.State {
			rs.putFenced(x, v, next)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	if initiators := before.State.Initiators(); len(initiators) > 0 {
		rs.cat.o.Log.Info("reservations cleared by an administrator", zap.String("volume", before.Volume.Name), zap.Strings("initiators", initiators))
	}
	return before, nil
}
