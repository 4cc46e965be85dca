package metarpc

import (
	"cmp"
	"context"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/health"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// eventsDefault and eventsMax bound the events of one response.
const eventsDefault, eventsMax = 100, 1000

func (a *adminServer) ListEvents(ctx context.Context, r *metav1.ListEventsRequest) (*metav1.ListEventsReply, error) {
	f, err := eventFilter(r)
	if err != nil {
		return nil, err
	}
	page, err := termOf(ctx).Events.List(ctx, f, int(min(cmp.Or(r.GetLimit(), eventsDefault), eventsMax)))
	out := &metav1.ListEventsReply{Last: page.Last}
	for _, e := range page.Events {
		out.Events = append(out.Events, &metav1.ClusterEvent{
			Id: e.ID, TimeUnixMs: e.Time.UnixMilli(), Kind: string(e.Kind), Action: e.Action, Severity: string(e.Severity), Machine: e.Machine,
			Subject: e.Subject, Text: e.Text, DurationMs: uint64(max(e.Duration.Milliseconds(), 0)), Omitted: e.Omitted,
		})
		if page.More {
			out.Next = e.ID
		}
	}
	return out, err
}

func (a *adminServer) ListIncidents(ctx context.Context, r *metav1.ListIncidentsRequest) (*metav1.ListIncidentsReply, error) {
	all, next, err := termOf(ctx).Events.Incidents(ctx, r.GetBefore(), int(min(cmp.Or(r.GetLimit(), eventsDefault), eventsMax)))
	out := &metav1.ListIncidentsReply{Next: next}
	for _, i := range all {
		record := &metav1.IncidentRecord{
			StartedUnixMs: i.Started.UnixMilli(), Cause: i.Cause, Severity: string(i.Severity), Title: i.Title, Impact: i.Impact,
			Machine: i.Machine, CurrentTitle: i.CurrentTitle, CurrentImpact: i.CurrentImpact,
		}
		if !i.Ended.IsZero() {
			record.EndedUnixMs = i.Ended.UnixMilli()
		}
		out.Incidents = append(out.Incidents, record)
	}
	return out, err
}

// StatusAndTasks returns what events and notifications are derived from, or nil outside a term.
func (s *Server) StatusAndTasks(ctx context.Context) (*metav1.ClusterStatusReply, []*metav1.Task) {
	t := s.enter()
	if t == nil {
		return nil, nil
	}
	defer t.calls.Done()
	ctx = context.WithValue(ctx, termKey{}, t)
	status := s.admin.status(ctx)
	// Jobs are left out: a schedule starts them too often for the history.
	tasks := health.Tasks(s.view(ctx), t.stats.lastScrubs())
	if !t.Valid() || ctx.Err() != nil { // the process may have been stopped meanwhile, so that everything seems to be down
		return nil, nil
	}
	return status, tasks.GetTasks()
}

// daemonStarted records the registration of a chunkserver or gateway, which is the caller.
func (t *Term) daemonStarted(ctx context.Context, daemon, version string) {
	t.Events.Record(events.DaemonStarted(trust.CallerOf(ctx).Name, daemon, version))
}

func eventFilter(r *metav1.ListEventsRequest) (events.Filter, error) {
	f := events.Filter{
		Since: time.UnixMilli(r.GetSinceUnixMs()), Machine: r.GetMachine(), Severity: cmp.Or(events.Severity(r.GetSeverity()), events.Info),
		Before: r.GetBefore(), After: r.GetAfter(),
	}
	if until := r.GetUntilUnixMs(); until != 0 {
		f.Until = time.UnixMilli(until)
	}
	if !slices.Contains(events.Severities, f.Severity) {
		return f, apierr.New(apierr.Invalid, "%.40q is not a severity: use info, warning or critical", f.Severity)
	}
	for _, kind := range r.GetKinds() {
		if !slices.Contains(events.Kinds, events.Kind(kind)) {
			return f, apierr.New(apierr.Invalid, "%.40q is not a kind of event: use alarm, task, daemon, failover, machine, upgrade, maintenance, shutdown, restore or backup", kind)
		}
		f.Kinds = append(f.Kinds, events.Kind(kind))
	}
	return f, nil
}

// Scrubs returns the last reports of the chunkservers about their scrubs, or nil outside a term.
func (s *Server) Scrubs() map[layout.ChunkserverID]*metav1.Scrubbing {
	t := s.enter()
	if t == nil {
		return nil
	}
	defer t.calls.Done()
	return t.stats.lastScrubs()
}
