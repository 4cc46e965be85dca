package cli

import (
	"cmp"
	"context"
	"io"
	"math"
	"slices"
	"time"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// auditEntryOut is an entry of the audit log in JSON.
type auditEntryOut struct {
	Number     uint64 `json:"number"`
	TimeUnixMs int64  `json:"time_unix_ms"`
	Caller     string `json:"caller"`
	Address    string `json:"address"`
	Call       string `json:"call"`
	// Request is the request as JSON text, with all names and without secrets.
	Request string `json:"request"`
}

func clusterAudit() *cobra.Command {
	q := &metav1.ListAuditRequest{}
	since := ""
	c := newCommand("audit", "Show the latest entries of the audit log, newest last", cobra.NoArgs,
		func(ctx context.Context, inv *invocation, _ []string) error {
			if since != "" {
				d, err := parseDurationFlag("since", since)
				if err != nil {
					return err
				}
				q.SinceUnixMs = time.Now().Add(-d).UnixMilli()
			}
			out, err := readAudit(ctx, inv, q)
			if err != nil {
				return err
			}
			return inv.Print(out, func(w io.Writer) {
				writeRow(w, "NUMBER", "TIME", "CALLER", "FROM", "CALL", "REQUEST")
				for _, e := range out {
					writeRow(w, e.Number, utcTime(e.TimeUnixMs), e.Caller, e.Address, e.Call, e.Request)
				}
			})
		})
	c.Example = "  ashlar cluster audit --since 7d --by anna"
	c.Flags().Uint32Var(&q.Limit, "limit", 100, "show at most this `NUMBER` of entries, or 0 for all")
	c.Flags().StringVar(&since, "since", "", "only show entries from the last `DURATION`, such as 12h or 7d")
	c.Flags().StringVar(&q.Caller, "by", "", "only show changes made by the user or machine with this `NAME`")
	return c
}

// readAudit reads entries page by page, and returns the oldest first.
func readAudit(ctx context.Context, inv *invocation, q *metav1.ListAuditRequest) ([]auditEntryOut, error) {
	out := []auditEntryOut{}
	for q.Limit = cmp.Or(q.GetLimit(), math.MaxUint32); q.GetLimit() > 0; {
		r, err := inv.Trust.ListAudit(ctx, q)
		if err != nil {
			return nil, err
		}
		for _, e := range r.GetEntries() {
			out = append(out, auditEntryOut{e.GetNumber(), e.GetTimeUnixMs(), e.GetCaller(), e.GetAddress(), e.GetCall(), e.GetRequest()})
			q.Limit--
		}
		q.Before = r.GetNext()
		if q.GetBefore() == 0 {
			break
		}
	}
	if q.GetLimit() == 0 {
		inv.Err.Note("Showing the last %d entries. Use --limit 0 to list all.", len(out))
	}
	slices.Reverse(out)
	return out, nil
}
