package console

import (
	"context"
	"slices"
	"strconv"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// eventsMargin widens the period of an incident to its events, which are recorded a little later than they happen.
const eventsMargin = 30 * time.Second

// pastIncident is a row in the history of incidents. It may be ongoing.
type pastIncident struct{ *metav1.IncidentRecord }

// Ongoing reports whether the incident has not ended.
func (i pastIncident) Ongoing() bool { return i.GetEndedUnixMs() == 0 }

// Lasted returns the duration of the incident so far.
func (i pastIncident) Lasted() string {
	end := time.UnixMilli(i.GetEndedUnixMs())
	if i.Ongoing() {
		end = time.Now()
	}
	return format.Duration(max(end.Sub(time.UnixMilli(i.GetStartedUnixMs())), 0))
}

// Changed reports whether an ongoing incident is no longer as its title and impact say.
func (i pastIncident) Changed() bool {
	return i.GetCurrentTitle() != "" && (i.GetCurrentTitle() != i.GetTitle() || i.GetCurrentImpact() != i.GetImpact())
}

// EventsURL returns the address of the events from the time of the incident.
func (i pastIncident) EventsURL() string {
	from := i.GetStartedUnixMs() - eventsMargin.Milliseconds()
	if i.Ongoing() {
		return address("/events", "from", from)
	}
	return address("/events", "from", from, "until", i.GetEndedUnixMs()+eventsMargin.Milliseconds())
}

func pastIncidents(r *metav1.ListIncidentsReply) (out []pastIncident) {
	for _, i := range r.GetIncidents() {
		out = append(out, pastIncident{i})
	}
	return out
}

// endedIncidents returns the last incidents that have ended.
func (v *visit) endedIncidents(ctx context.Context) ([]pastIncident, error) {
	r, err := v.admin.ListIncidents(ctx, &metav1.ListIncidentsRequest{Limit: overviewRows})
	return first(slices.DeleteFunc(pastIncidents(r), pastIncident.Ongoing)), err
}

func incidentsPage(ctx context.Context, v *visit) (data, error) {
	before, _ := strconv.ParseUint(v.Field("before"), 10, 64) // 0 starts at the newest
	r, err := v.admin.ListIncidents(ctx, &metav1.ListIncidentsRequest{Limit: rowsMax, Before: before})
	return data{"History": pastIncidents(r), "Next": r.GetNext()}, err
}
