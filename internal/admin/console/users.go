package console

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

func signInPage(ctx context.Context, v *visit) (data, error) {
	if err := v.c.checkQuorum(); err != nil {
		return nil, err
	}
	return data{"Anonymous": v.c.admitsAnonymous(ctx)}, nil
}

// signIn exchanges a password or a user's token for a token that the cookie keeps.
func signIn(ctx context.Context, v *visit) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*pageTimeout)
	defer cancel()
	client, err := v.c.trusted(ctx)
	if err != nil {
		return "", err
	}
	q := &metav1.SignInRequest{Name: v.Field("user"), Secret: v.r.PostForm.Get("password"), ByToken: v.Field("do") == "token"}
	if q.ByToken {
		token, err := trust.ParseInvitation(v.r.PostForm.Get("token"))
		if err != nil {
			return "", err
		}
		ctx = trust.WithToken(ctx, token.Secret)
	}
	r, err := client.Trust().SignIn(metadata.AppendToOutgoingContext(ctx, "x-forwarded-for", v.r.RemoteAddr), q)
	if err != nil {
		return "", err
	}
	http.SetCookie(v.w, v.cookie(r.GetSecret(), signInLife))
	return afterSignIn(v.Field("to")), nil
}

// afterSignIn returns the page that was asked for, if it is one of this console.
func afterSignIn(to string) string {
	if pageForm.MatchString(to) {
		return to
	}
	return "/"
}

// signInLife is the lifetime of the cookie. The metaserver expires its token after the same time.
const signInLife = 12 * time.Hour

func account(context.Context, *visit) (data, error) { return data{}, nil }

func signOut(ctx context.Context, v *visit) (string, error) {
	if _, err := v.trust.SignOut(ctx, &metav1.SignOutRequest{}); err != nil {
		return "", err
	}
	http.SetCookie(v.w, v.cookie("", -time.Second))
	return "/sign-in", nil
}

func setPassword(ctx context.Context, v *visit) (string, error) {
	if v.r.PostForm.Get("password") != v.r.PostForm.Get("again") {
		return "", errors.New("the passwords do not match")
	}
	_, err := v.trust.SetPassword(ctx, &metav1.SetPasswordRequest{
		Name: v.User.GetName(), Secret: v.r.PostForm.Get("password"), CurrentSecret: v.r.PostForm.Get("current"),
	})
	return "/account?done=password", err
}

func users(ctx context.Context, v *visit) (data, error) {
	r, err := v.trust.ListUsers(ctx, &metav1.ListUsersRequest{})
	if v.Token != "" { // it cannot be shown later
		err = nil
	}
	var all []user
	for _, u := range r.GetUsers() {
		all = append(all, user{u})
	}
	return data{"Users": all}, err
}

// user is a user in a form.
type user struct{ *metav1.User }

// Version changes when the user is replaced, or gets another role.
func (u user) Version() version {
	return newVersion("created", u.GetCreatedUnixMs(), "rank", u.GetRole())
}

func (v *visit) user(ctx context.Context, name string) (user, error) {
	r, err := v.trust.ListUsers(ctx, &metav1.ListUsersRequest{})
	if err != nil {
		return user{}, err
	}
	for _, u := range r.GetUsers() {
		if u.GetName() == name {
			return user{u}, nil
		}
	}
	return user{}, status.Error(codes.NotFound, "this user has been removed")
}

func createUser(ctx context.Context, v *visit) (string, error) {
	q := &metav1.CreateUserRequest{Name: v.Field("user"), Role: v.Field("role"), Prefix: v.Field("prefix"), Existing: v.Field("existing") != ""}
	if text := v.Field("quota"); text != "" {
		n, err := format.ParseSize(text)
		if err != nil || n < quotaMin {
			return "", errors.New("enter the quota with a unit, such as 500G or 10T")
		}
		q.Quota = uint64(n)
	}
	return v.issueToken(ctx, q)
}

// quotaMin is the size below which a quota probably lacks its unit.
const quotaMin = 1 << 20

// renewUser gives a user a new token, with the role that the user has now. The metaserver keeps the prefix and quota.
func renewUser(ctx context.Context, v *visit) (string, error) {
	u, err := v.user(ctx, v.Field("user"))
	if err != nil {
		return "", err
	}
	if err := v.checkVersion("user "+u.GetName(), u.Version()); err != nil {
		return "", err
	}
	return v.issueToken(ctx, &metav1.CreateUserRequest{Name: u.GetName(), Role: u.GetRole(), Replace: true})
}

// issueToken shows the new token in the response itself, without a redirect: the token must not appear in a URL, and
// cannot be retrieved later.
func (v *visit) issueToken(ctx context.Context, q *metav1.CreateUserRequest) (string, error) {
	days, err := strconv.ParseUint(v.Field("days"), 10, 16) // 0 means never
	if err != nil {
		return "", errors.New("choose when the user expires")
	}
	q.ValidSeconds = days * 24 * 3600
	r, err := v.trust.CreateUser(ctx, q)
	v.Token = r.GetInvitation()
	return "", err
}

func (v *visit) userRemoval(ctx context.Context, name string) (*removal, error) {
	u, err := v.user(ctx, name)
	return &removal{u, "Remove user " + name, name, "/users", func(ctx context.Context) (string, error) {
		_, err := v.trust.RemoveUser(ctx, &metav1.RemoveUserRequest{Name: name})
		return "/users?done=removed", err
	}}, err
}
