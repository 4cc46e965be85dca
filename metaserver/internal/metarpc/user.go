package metarpc

import (
	"context"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// CreateUser implements metav1.TrustServer.
func (ts *trustServer) CreateUser(ctx context.Context, r *metav1.CreateUserRequest) (*metav1.InviteReply, error) {
	rank, err := trust.ParseRank(r.GetRole())
	if err != nil {
		return nil, apierr.New(apierr.Invalid, "%v", err)
	}
	t := termOf(ctx)
	q := auth.UserSpec{
		Name: r.GetName(), Rank: rank, Life: lifeOf(r.GetValidSeconds()), Replace: r.GetReplace(),
		Prefix: r.GetPrefix(), Quota: r.GetQuota(), Existing: r.GetExisting(), CallerToken: tokenOf(ctx),
	}
	if q.Prefix != "" {
		q.Volumes = t.Catalog.Volumes.NamesWith(q.Prefix)
	}
	token, u, err := t.Credentials.Users.Create(ctx, q)
	if alreadyApplied(ctx, err) { // the token of the first attempt is lost
		token, u, err = t.Credentials.Users.ReissueToken(metastore.WithRequest(ctx, ""), r.GetName())
	}
	if err != nil {
		return nil, err
	}
	return &metav1.InviteReply{Invitation: ts.invitation(t, token), ExpiresUnixMs: u.ExpiresUnixMs}, nil
}

// userMessage converts a user to its API message.
func (t *activeTerm) userMessage(u *auth.User) *metav1.User {
	out := clusterview.User(u)
	if u.Prefix != "" {
		out.Provisioned = t.Catalog.Volumes.Provisioned(u.Prefix)
	}
	return out
}

// lifeOf converts the seconds of a request.
func lifeOf(seconds uint64) time.Duration {
	return time.Duration(min(seconds, validSecondsMax)) * time.Second
}

// SetUser implements metav1.TrustServer.
func (ts *trustServer) SetUser(ctx context.Context, r *metav1.SetUserRequest) (*metav1.SetUserReply, error) {
	q := auth.UserChange{Quota: r.Quota, EndOverlap: r.GetEndOverlap()}
	if r.Role != nil {
		rank, err := trust.ParseRank(r.GetRole())
		if err != nil {
			return nil, apierr.New(apierr.Invalid, "%v", err)
		}
		q.Rank = &rank
	}
	if r.ValidSeconds != nil {
		q.Life = new(lifeOf(r.GetValidSeconds()))
	}
	t := termOf(ctx)
	changed, err := t.Credentials.Users.Set(ctx, r.GetName(), q)
	if err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	u := t.Credentials.Users.Named(r.GetName())
	if u == nil {
		return nil, metastore.ErrAlreadyApplied
	}
	return &metav1.SetUserReply{User: t.userMessage(u), Changed: changed || err != nil}, nil
}

// SetQuota implements metav1.TrustServer.
func (ts *trustServer) SetQuota(ctx context.Context, r *metav1.SetQuotaRequest) (*metav1.User, error) {
	reply, err := ts.SetUser(ctx, &metav1.SetUserRequest{Name: r.GetName(), Quota: new(r.GetQuota())})
	return reply.GetUser(), err
}

// RotateToken implements metav1.TrustServer.
func (ts *trustServer) RotateToken(ctx context.Context, r *metav1.RotateTokenRequest) (*metav1.RotateTokenReply, error) {
	var life *time.Duration
	if r.ValidSeconds != nil {
		life = new(lifeOf(r.GetValidSeconds()))
	}
	t := termOf(ctx)
	token, u, err := t.Credentials.Users.Rotate(ctx, r.GetName(), lifeOf(r.GetOverlapSeconds()), life)
	if alreadyApplied(ctx, err) { // the token of the first attempt is lost, so it needs no overlap
		token, u, err = t.Credentials.Users.Rotate(metastore.WithRequest(ctx, ""), r.GetName(), 0, life)
	}
	if err != nil {
		return nil, err
	}
	return &metav1.RotateTokenReply{Invitation: ts.invitation(t, token), User: t.userMessage(u)}, nil
}

// ListUsers implements metav1.TrustServer.
func (ts *trustServer) ListUsers(ctx context.Context, _ *metav1.ListUsersRequest) (*metav1.ListUsersReply, error) {
	out := &metav1.ListUsersReply{}
	users := termOf(ctx).Credentials.Users
	for _, u := range users.List() {
		out.Users = append(out.Users, termOf(ctx).userMessage(u))
	}
	if r := users.Restored(); r != nil {
		out.Restored = &metav1.RestoredUsers{Kept: r.Kept, Removed: r.Removed, PasswordsRemoved: r.PasswordsRemoved}
	}
	return out, nil
}

// RemoveUser implements metav1.TrustServer.
func (ts *trustServer) RemoveUser(ctx context.Context, r *metav1.RemoveUserRequest) (*metav1.RemoveUserReply, error) {
	t := termOf(ctx)
	if err := t.Credentials.Users.Remove(ctx, r.GetName()); err != nil && !alreadyApplied(ctx, err) {
		return nil, err
	}
	return &metav1.RemoveUserReply{}, nil
}
