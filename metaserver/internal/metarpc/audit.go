package metarpc

import (
	"cmp"
	"context"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

const (
	// auditEntriesDefault and auditEntriesMax bound the entries of one response.
	auditEntriesDefault, auditEntriesMax = 100, 1000
	// auditReadMax bounds the entries that one call reads.
	auditReadMax = 10_000
	// auditBytesMax ends a response early, because an entry may have thousands of names.
	auditBytesMax = 1 << 20
)

// ListAudit implements metav1.TrustServer.
func (ts *trustServer) ListAudit(ctx context.Context, r *metav1.ListAuditRequest) (*metav1.ListAuditReply, error) {
	out := &metav1.ListAuditReply{}
	limit := int(min(cmp.Or(r.GetLimit(), auditEntriesDefault), auditEntriesMax))
	read, bytes := 0, 0
	return out, termOf(ctx).Audit.Each(ctx, r.GetBefore(), func(e *metastore.Entry) bool {
		_, name, _ := strings.Cut(e.Caller, " ")
		if e.TimeUnixMs >= r.GetSinceUnixMs() && slices.Contains([]string{"", name, e.Caller}, r.GetCaller()) {
			out.Entries = append(out.Entries, &metav1.AuditEntry{
				Number: e.Number, TimeUnixMs: e.TimeUnixMs, Caller: e.Caller, Address: e.Address, Call: e.Call, Request: e.Request,
			})
			bytes += len(e.Request)
		}
		read++
		if len(out.Entries) == limit || read == auditReadMax || bytes >= auditBytesMax {
			out.Next = e.Number
		}
		return out.Next == 0
	})
}
