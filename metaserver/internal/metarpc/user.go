package metarpc

import (
	"context"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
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
	token, u, err := t.Credentials.Users.Create(ctx, r.GetName(), rank, time.Duration(min(r.GetValidSeconds(), validSecondsMax))*time.Second, r.GetReplace())
	if alreadyApplied(ctx, err) { // the token of the first attempt is lost
		token, u, err = t.Credentials.Users.ReissueToken(metastore.WithRequest(ctx, ""), r.GetName())
	}
	if err != nil {
		return nil, err
	}
	return &metav1.InviteReply{Invitation: ts.invitation(t, token), ExpiresUnixMs: u.ExpiresUnixMs}, nil
}

// ListUsers implements metav1.TrustServer.
func (ts *trustServer) ListUsers(ctx context.Context, _ *metav1.ListUsersRequest) (*metav1.ListUsersReply, error) {
	out, users := &metav1.ListUsersReply{}, termOf(ctx).Credentials.Users
	for _, u := range users.List() {
		out.Users = append(out.Users, clusterview.User(u))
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
