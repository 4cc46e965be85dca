package console

import (
	"context"
	"errors"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// registrant is a host that is registered with a volume or has reserved it, with all its paths.
type registrant struct {
	Initiator string
	// Label is the host's readable name, or empty.
	Label                       string
	Keys                        []string
	Paths                       int
	Holder, HasAccess, LoggedIn bool
}

// registrants returns the hosts of a reservation, which may be nil: first the holders. entries supply their names.
func registrants(r *metav1.ReservationStatus, entries []access) []*registrant {
	labels := map[string]string{}
	for _, a := range entries {
		labels[a.GetName()] = a.GetHost()
	}
	byInitiator := map[string]*registrant{}
	var all []*registrant
	for _, p := range r.GetPaths() {
		h := byInitiator[p.GetInitiator()]
		if h == nil {
			h = &registrant{Initiator: p.GetInitiator(), Label: labels[p.GetInitiator()]}
			byInitiator[h.Initiator] = h
			all = append(all, h)
		}
		h.Paths++
		h.Holder = h.Holder || p.GetHolder()
		h.HasAccess = h.HasAccess || p.GetHasAccess()
		h.LoggedIn = h.LoggedIn || p.GetLoggedIn()
		if p.GetKey() != "" {
			addOnce(&h.Keys, p.GetKey())
		}
	}
	holders := slices.DeleteFunc(slices.Clone(all), func(h *registrant) bool { return !h.Holder })
	return append(holders, slices.DeleteFunc(all, func(h *registrant) bool { return h.Holder })...)
}

// abandonedVolumes returns the volumes of a target that the field "reserved" names, if a host without access holds their
// reservation.
func (v *visit) abandonedVolumes(ctx context.Context, t *metav1.Target) (out []string) {
	named := strings.Split(v.Field("reserved"), ",")
	for _, l := range t.GetLuns() {
		if !slices.Contains(named, l.GetVolume()) {
			continue
		}
		r, _ := v.admin.ShowVolumeReservation(ctx, &metav1.ShowVolumeReservationRequest{Name: l.GetVolume()}) // the page is useful without it
		if r.GetAbandoned() {
			out = append(out, l.GetVolume())
		}
	}
	return out
}

// clearReservation passes the hosts that the page has shown, so that one that has registered since keeps its reservation.
func clearReservation(ctx context.Context, v *visit) (string, error) {
	shown := v.r.PostForm["shown"]
	if len(shown) == 0 {
		return "", errors.New("nothing was changed: check the hosts below, and confirm again")
	}
	r, err := v.admin.ClearVolumeReservation(ctx, &metav1.ClearVolumeReservationRequest{
		Name: v.Field("name"), ExpectedInitiators: shown, Confirmed: v.confirmed(),
	})
	if len(r.GetPendingGateways()) > 0 {
		return v.back("reservation-pending"), err
	}
	return v.back("reservation-cleared"), err
}
