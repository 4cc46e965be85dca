package metarpc

import (
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// callingUser returns the user whose token the call carries. name is empty if there is no token.
func (t *activeTerm) callingUser(ctx context.Context) (name string, rank trust.Rank, err error) {
	token := tokenOf(ctx)
	if token == "" {
		return "", trust.NoRank, nil
	}
	u, rank, err := t.Credentials.Users.Authenticate(token)
	if err != nil {
		return "", trust.NoRank, err
	}
	return u.Name, rank, nil
}

// errPlaintext rejects a password that others may have read.
var errPlaintext = trust.Unknown("passwords are accepted only over TLS: use a context, or the certificate of a metaserver's machine")

// SetPassword implements metav1.TrustServer.
func (ts *trustServer) SetPassword(ctx context.Context, r *metav1.SetPasswordRequest) (*metav1.SetPasswordReply, error) {
	t := termOf(ctx)
	caller := trust.CallerOf(ctx)
	name, rank, err := t.callingUser(ctx)
	switch {
	case err != nil:
		return nil, err
	case !caller.Secure:
		return nil, errPlaintext
	case name != r.GetName() && rank != trust.Admin && !caller.Has(trust.Metaserver):
		return nil, ts.s.o.Identity.Refuse(&caller, "SetPassword", apierr.New(apierr.Denied, "only an admin can set another user's password"))
	}
	if name != "" {
		switch err := t.Credentials.Users.Reauthenticate(ctx, name, tokenOf(ctx), r.GetCurrentSecret()); {
		case alreadyApplied(ctx, err): // the first attempt has replaced the current password
			return &metav1.SetPasswordReply{}, nil
		case err != nil:
			return nil, ts.s.o.Identity.Refuse(&caller, "SetPassword", err)
		}
	}
	if err := t.Credentials.Users.SetPassword(ctx, r.GetName(), r.GetSecret(), tokenOf(ctx)); err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	return &metav1.SetPasswordReply{}, nil
}

// SignIn implements metav1.TrustServer. A retry creates another token, because the first one was lost with its
// response.
func (ts *trustServer) SignIn(ctx context.Context, r *metav1.SignInRequest) (*metav1.SignInReply, error) {
	users := termOf(ctx).Credentials.Users
	caller := trust.CallerOf(ctx)
	ctx = metastore.WithRequest(ctx, "")
	var token string
	var in auth.SignIn
	var err error
	switch {
	case !caller.Secure:
		err = errPlaintext
	case r.GetByToken():
		token, in, err = users.SignInByToken(ctx, tokenOf(ctx))
	default:
		token, in, err = users.SignInByPassword(ctx, r.GetName(), r.GetSecret())
	}
	if err != nil {
		return nil, ts.s.o.Identity.Refuse(&caller, signInSubject(ctx, users, r), err)
	}
	return &metav1.SignInReply{Secret: token, ExpiresUnixMs: in.ExpiresUnixMs}, nil
}

// SignOut implements metav1.TrustServer.
func (ts *trustServer) SignOut(ctx context.Context, _ *metav1.SignOutRequest) (*metav1.SignOutReply, error) {
	t := termOf(ctx)
	name, _, err := t.callingUser(ctx)
	if err == nil && name != "" {
		err = t.Credentials.Users.SignOut(ctx, name, tokenOf(ctx))
	}
	return &metav1.SignOutReply{}, err
}

// ShowCaller implements metav1.TrustServer.
func (ts *trustServer) ShowCaller(ctx context.Context, _ *metav1.ShowCallerRequest) (*metav1.User, error) {
	t := termOf(ctx)
	name, _, err := t.callingUser(ctx)
	if u := t.Credentials.Users.Named(name); u != nil {
		return t.userMessage(u), nil
	}
	return &metav1.User{}, err
}
