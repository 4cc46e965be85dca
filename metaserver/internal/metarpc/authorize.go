package metarpc

import (
	"context"
	"net/netip"
	"path"
	"time"

	"google.golang.org/grpc/metadata"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// authorize rejects a call unless its caller has permission. c is nil outside a term, and no token is valid then.
func authorize(ctx context.Context, id *trust.Identity, c *auth.Credentials, method string, request any) error {
	claim := claimOf(ctx, method, request)
	_, scope, err := checkClaim(ctx, id, c, claim)
	if err != nil {
		return err
	}
	return checkLimited(id, claim, scope, method, request)
}

// checkLimited is checkLimitedCall for any caller. It logs and counts a refusal.
func checkLimited(id *trust.Identity, claim *trust.Claim, scope *catalog.Scope, method string, request any) error {
	if scope == nil {
		return nil
	}
	if err := checkLimitedCall(scope, method, request); err != nil {
		return id.Refuse(&claim.Caller, claim.Subject, err)
	}
	return nil
}

// checkClaim completes and checks a claim. It returns the caller as the audit log names it, and the scope of a
// limited user. That scope applies in every access mode, and also if the caller has a machine's certificate.
func checkClaim(
	ctx context.Context, id *trust.Identity, c *auth.Credentials, claim *trust.Claim,
) (caller string, scope *catalog.Scope, err error) {
	caller = "anonymous"
	if claim.Caller.Certified() {
		caller = "machine " + claim.Caller.Name
	}
	if c != nil {
		claim.Access = clusterview.AccessOf(c.State().Access)
	}
	if token := tokenOf(ctx); token != "" {
		if c == nil {
			return "", nil, id.Refuse(&claim.Caller, claim.Subject, trust.Unknown("a metaserver that is not active cannot check a token: run ashlar as root on its machine"))
		}
		u, rank, err := c.Users.Authenticate(token)
		if err != nil {
			return "", nil, id.Refuse(&claim.Caller, claim.Subject, err)
		}
		caller = "user " + u.Name
		claim.Rank = rank
		scope = userScope(u)
	}
	return caller, scope, id.Check(claim)
}

// admit is like authorize, for a call that is about to be served. The returned context carries the call's audit entry
// and scope.
func admit(ctx context.Context, id *trust.Identity, c *auth.Credentials, method string, request any) (context.Context, error) {
	claim := claimOf(ctx, method, request)
	caller, scope, err := checkClaim(ctx, id, c, claim)
	if err == nil {
		err = checkLimited(id, claim, scope, method, request)
	}
	if err != nil {
		return nil, err
	}
	ctx = context.WithValue(ctx, scopeKey{}, scope)
	r := claim.Right
	if claim.Access == metav1.Access_ACCESS_MIXED && r.Least > trust.NoRank && len(r.Machines) == 0 {
		c.AnonymousCallers.Observe(claim.Caller.Address, !r.Allows(&claim.Caller.Machine, claim.Rank))
	}
	if hasEntry(r) {
		ctx = metastore.WithEntry(ctx, entryOf(claim, caller, method, request, id.Now()))
	}
	return ctx, nil
}

// hasEntry reports whether the calls that need a right have an audit entry.
func hasEntry(r *trust.Right) bool {
	return r.Least > trust.Viewer || r.BySecret || r.Least == trust.Viewer && r.Always // the last: a user's own password and sign-ins
}

// entryOf returns the audit entry of a call.
func entryOf(claim *trust.Claim, caller, method string, request any, now time.Time) *metastore.Entry {
	root := claim.Rank == trust.NoRank && claim.Caller.Certified() && claim.Caller.Has(trust.Metaserver)
	e := &metastore.Entry{
		TimeUnixMs: now.UnixMilli(), Caller: caller, Address: claim.Caller.Address, Call: claim.Subject, Request: requestText(request),
		Limited: !root,
	}
	switch method {
	case metav1.Trust_SignIn_FullMethodName:
		e.Limited, e.Throttled = true, true
		if r, _ := request.(*metav1.SignInRequest); r.GetByToken() {
			e.Request = requestText(&metav1.SignInRequest{ByToken: true}) // the call ignores the other fields
		} else {
			e.Caller = "user " + r.GetName() // the entry is stored only if the password is correct
		}
	case metav1.Trust_SetPassword_FullMethodName:
		e.Throttled = !root && claim.Rank < trust.Admin
	case metav1.Trust_SignOut_FullMethodName: // must not fail, and there is at most one for each sign-in
		e.Limited = false
	case metav1.Trust_Init_FullMethodName: // the caller has the seal key
		e.Limited = false
	}
	return e
}

// signInSubject describes a failed sign-in for the daemon's log. It omits a name that belongs to no user, which may be
// a mistyped password. The browser's address is only what the console reports.
func signInSubject(ctx context.Context, users *auth.Users, r *metav1.SignInRequest) string {
	subject := "SignIn"
	if !r.GetByToken() && users.Named(r.GetName()) != nil {
		subject += " as " + r.GetName()
	}
	if v := metadata.ValueFromIncomingContext(ctx, "x-forwarded-for"); len(v) > 0 {
		if browser, err := netip.ParseAddrPort(v[0]); err == nil {
			subject += " for a browser at " + browser.Addr().WithZone("").String()
		}
	}
	return subject
}

// admitToStandby rejects a call to a standby of a closed cluster unless its caller may have permission. A standby
// cannot check a token or secret, so sure is false for callers that rely on one.
func admitToStandby(ctx context.Context, id *trust.Identity, method string, request any) (sure bool, err error) {
	switch claim := claimOf(ctx, method, request); {
	case id.State().GetAccess() != metav1.Access_ACCESS_CLOSED && !claim.Caller.Stranger:
		return true, nil
	case tokenOf(ctx) != "" || claim.Right != nil && claim.Right.BySecret:
		return false, nil
	default:
		return true, id.Check(claim)
	}
}

func claimOf(ctx context.Context, method string, request any) *trust.Claim {
	return &trust.Claim{Caller: trust.CallerOf(ctx), Subject: path.Base(method), Right: rightOf(ctx, method, request)}
}

// tokenOf returns the token of a call. A token sent without TLS is ignored.
func tokenOf(ctx context.Context) string {
	if !trust.CallerOf(ctx).Secure {
		return ""
	}
	return trust.TokenOf(ctx)
}
