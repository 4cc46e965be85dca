package trustrpc

import (
	"context"
	"path"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/credentials"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/picture"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Authorize refuses a call unless its caller has the right. c is nil outside of a term: no token counts then.
func Authorize(ctx context.Context, id *trust.Identity, c *credentials.Credentials, method string, request any) error {
	_, err := authorize(ctx, id, c, claimOf(ctx, method, request))
	return err
}

// authorize completes and checks a claim. It returns the caller as the audit log names it.
func authorize(ctx context.Context, id *trust.Identity, c *credentials.Credentials, claim *trust.Claim) (caller string, err error) {
	caller = "anonymous"
	if claim.Caller.Certified() {
		caller = "machine " + claim.Caller.Name
	}
	if c != nil {
		claim.Access = picture.AccessOf(c.State().Access)
	}
	if token := tokenOf(ctx); token != "" {
		if c == nil {
			return "", id.Refuse(&claim.Caller, claim.Subject, trust.Unknown("a metaserver without records can not check a token: run ashlar as root on its machine"))
		}
		name, rank, err := c.Users.Of(token)
		if err != nil {
			return "", id.Refuse(&claim.Caller, claim.Subject, err)
		}
		caller, claim.Rank = "user "+name, rank
	}
	return caller, id.Check(claim)
}

// Admit is Authorize for a call that is about to be served. The context that it returns has the call's entry for the
// audit log.
func Admit(ctx context.Context, id *trust.Identity, c *credentials.Credentials, method string, request any) (context.Context, error) {
	claim := claimOf(ctx, method, request)
	caller, err := authorize(ctx, id, c, claim)
	if err != nil {
		return nil, err
	}
	r := claim.Right
	if claim.Access == metav1.Access_ACCESS_MIXED && r.Least > trust.NoRank && len(r.Machines) == 0 {
		c.Strangers.Saw(claim.Caller.Address, !r.Allows(&claim.Caller.Machine, claim.Rank))
	}
	if r.Least > trust.Viewer || r.BySecret || r.Least == trust.Viewer && r.Always { // the last: a user's own password and sign-ins
		ctx = metastore.WithEntry(ctx, &metastore.Entry{
			TimeUnixMs: time.Now().UnixMilli(), Caller: caller, Address: claim.Caller.Address, Call: claim.Subject, Request: requestText(request),
		})
	}
	return ctx, nil
}

// AdmitToStandby refuses a call to a standby of a closed cluster unless its caller may have the right. A standby can
// not check a token or secret, so sure is false for their callers.
func AdmitToStandby(ctx context.Context, id *trust.Identity, method string, request any) (sure bool, err error) {
	switch claim := claimOf(ctx, method, request); {
	case id.State().GetAccess() != metav1.Access_ACCESS_CLOSED:
		return true, nil
	case tokenOf(ctx) != "" || claim.Right != nil && claim.Right.BySecret:
		return false, nil
	default:
		return true, id.Check(claim)
	}
}

func claimOf(ctx context.Context, method string, request any) *trust.Claim {
	return &trust.Claim{Caller: trust.CallerOf(ctx), Subject: path.Base(method), Right: trust.Method(method, request)}
}

// tokenOf returns the token of a call. A token in the clear does not count.
func tokenOf(ctx context.Context) string {
	if !trust.CallerOf(ctx).Secure {
		return ""
	}
	return trust.TokenOf(ctx)
}
