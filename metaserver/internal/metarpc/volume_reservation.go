package metarpc

import (
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
)

// ShowVolumeReservation implements metav1.AdminServer.
func (a *adminServer) ShowVolumeReservation(ctx context.Context, r *metav1.ShowVolumeReservationRequest) (*metav1.ReservationStatus, error) {
	report, err := termOf(ctx).Catalog.Reservations.Report(r.GetName())
	if err != nil {
		return nil, err
	}
	return a.reservationStatus(ctx, report), nil
}

// ClearVolumeReservation implements metav1.AdminServer.
func (a *adminServer) ClearVolumeReservation(ctx context.Context, r *metav1.ClearVolumeReservationRequest) (*metav1.ClearVolumeReservationReply, error) {
	if err := checkClear(ctx, r); err != nil {
		return nil, err
	}
	out := &metav1.ClearVolumeReservationReply{Cleared: &metav1.ReservationStatus{Volume: r.GetName()}}
	var err error
	out.PendingGateways, err = confirmed(ctx, func(cat *catalog.Catalog) error {
		report, err := cat.Reservations.Clear(ctx, r.GetName(), r.GetExpectedInitiators())
		if err == nil {
			out.Cleared = a.reservationStatus(ctx, report)
		}
		return err
	})
	return out, err
}

// reservationStatus converts a volume's reservations to the API message, with the sessions that gateways last reported.
func (a *adminServer) reservationStatus(ctx context.Context, r *catalog.ReservationReport) *metav1.ReservationStatus {
	p := a.s.viewOf(ctx, r.Volume.ID)
	var sessions []*metav1.Session
	for _, t := range r.Targets {
		list, _ := termOf(ctx).sessions.list(p.Cluster.Gateways, &metav1.ListSessionsRequest{Target: t.IQN}) // only a gateway's name can be wrong
		sessions = append(sessions, list...)
	}
	return p.Reservation(r, sessions)
}
