package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// followEvery is the interval at which --follow asks for new events.
const followEvery = time.Second

var eventKinds = []string{"alarm", "task", "daemon", "failover", "machine", "upgrade", "maintenance", "shutdown", "restore", "backup"}

// eventOut is an event in JSON.
type eventOut struct {
	ID         uint64 `json:"id"`
	TimeUnixMs int64  `json:"time_unix_ms"`
	Kind       string `json:"kind"`
	Action     string `json:"action"`
	Severity   string `json:"severity"`
	Machine    string `json:"machine"`
	Subject    string `json:"subject"`
	Text       string `json:"text"`
	DurationMs uint64 `json:"duration_ms,omitempty"`
	Omitted    uint32 `json:"omitted,omitempty"`
}

var newEventOut = converter[*metav1.ClusterEvent, eventOut]()

func clusterEvents() *cobra.Command {
	q := &metav1.ListEventsRequest{}
	var since, kinds string
	var follow bool
	c := newCommand("events", "Show the history of the cluster, newest last", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		q.Kinds = splitList(kinds)
		if since != "" {
			d, err := parseDurationFlag("since", since)
			if err != nil {
				return err
			}
			q.SinceUnixMs = time.Now().Add(-d).UnixMilli()
		}
		page, err := readEvents(ctx, inv, q)
		if err != nil {
			return err
		}
		if follow {
			return followEvents(ctx, inv, q, page)
		}
		if page.next != 0 {
			inv.Err.Note("Showing the last %d events. Use --before %d for the previous ones, or --limit 0 for all.", len(page.events), page.next)
		}
		return inv.Print(page.events, func(w io.Writer) {
			writeRow(w, "TIME", "SEVERITY", "KIND", "MACHINE", "EVENT")
			for _, e := range page.events {
				writeRow(w, utcTime(e.TimeUnixMs), e.Severity, e.Kind, cmp.Or(e.Machine, "-"), e.Text)
			}
		})
	})
	markLongRunning(c)
	setDefaultTimeout(c, callTimeout)
	c.Long = c.Short + `.

The history has the start and end of each alarm and task, restarts and version
changes of daemons, metaserver failovers, machines that join or leave,
upgrades, maintenance, shutdowns and metadata restores. It keeps up to 10,000
events. To see who has changed what, use "ashlar cluster audit".

With --follow, -o json prints one object per line.`
	c.Example = "  ashlar cluster events --since 24h --severity warning\n  ashlar cluster events --machine m2 --kind alarm,daemon\n  ashlar cluster events --follow"
	f := c.Flags()
	f.StringVar(&since, "since", "", "only show events from the last `DURATION`, such as 12h or 7d")
	f.StringVar(&q.Machine, "machine", "", "only show events about the machine with this `NAME`")
	f.Var(ListFlag(&kinds), "kind", "only show these `KINDS`, separated by commas: "+strings.Join(eventKinds, ", "))
	f.StringVar(&q.Severity, "severity", "", "only show events of at least this `SEVERITY`: info, warning or critical")
	f.Uint32Var(&q.Limit, "limit", 100, "show at most this `NUMBER` of past events, or 0 for all")
	f.Uint64Var(&q.Before, "before", 0, "only show events before the one with this `ID`")
	f.BoolVarP(&follow, "follow", "f", false, "keep printing new events until you press Ctrl-C")
	c.MarkFlagsMutuallyExclusive("before", "follow")
	return c
}

// eventPage holds events, oldest first. next and last are as in metav1.ListEventsReply.
type eventPage struct {
	events     []eventOut
	next, last uint64
}

// readEvents returns the newest events that match. A limit of 0 means all.
func readEvents(ctx context.Context, inv *invocation, filter *metav1.ListEventsRequest) (eventPage, error) {
	q := proto.CloneOf(filter)
	out := eventPage{events: []eventOut{}}
	for q.Limit = cmp.Or(q.GetLimit(), math.MaxUint32); q.GetLimit() > 0; {
		r, err := callWithTimeout(ctx, inv, inv.Admin.ListEvents, q)
		if err != nil {
			return out, err
		}
		for _, e := range r.GetEvents() {
			out.events = append(out.events, newEventOut(e))
			q.Limit--
		}
		out.last = cmp.Or(out.last, r.GetLast())
		out.next = r.GetNext()
		q.Before = out.next
		if out.next == 0 {
			break
		}
	}
	slices.Reverse(out.events)
	return out, nil
}

// followEvents prints page and all later events, until ctx is done. It waits for a metaserver for any length of time.
func followEvents(ctx context.Context, inv *invocation, q *metav1.ListEventsRequest, page eventPage) error {
	inv.Err.Stop()
	q.Limit = 0
	for waiting := false; ; {
		for _, e := range page.events {
			if err := printEventLine(inv, e); err != nil {
				return err
			}
		}
		q.After = max(q.GetAfter(), page.last)
		if wait.Sleep(ctx, followEvery) != nil {
			return nil //nolint:nilerr // Ctrl-C is how --follow ends
		}
		var err error
		page, err = readEvents(ctx, inv, q)
		switch code := status.Code(err); {
		case ctx.Err() != nil:
			return nil //nolint:nilerr // Ctrl-C is how --follow ends
		case code == codes.DeadlineExceeded || code == codes.Unavailable || code == codes.FailedPrecondition:
			page = (eventPage{})
			if !waiting {
				inv.Err.Note("Waiting for a metaserver: %s", status.Convert(err).Message())
			}
		case err != nil:
			return err
		}
		waiting = err != nil
	}
}

// printEventLine prints an event without knowing the widths of later ones.
func printEventLine(inv *invocation, e eventOut) error {
	line := format.Escape(fmt.Sprintf("%s  %-8s  %-11s  %-8s  %s", utcTime(e.TimeUnixMs), e.Severity, e.Kind, cmp.Or(e.Machine, "-"), e.Text))
	if inv.JSON {
		text, err := json.Marshal(e)
		if err != nil {
			return err
		}
		line = format.EscapeJSON(string(text))
	}
	_, err := fmt.Fprintln(inv.Out, line)
	return err
}
