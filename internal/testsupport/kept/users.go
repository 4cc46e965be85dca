package kept

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// annasPassword is the password of the user anna.
const annasPassword = "the password of anna"

// users are the administrators. Their tokens are valid for decades or have expired already, so their age makes no difference.
var users = []struct{ name, role, expires string }{
	{"anna", "operator", "never"},
	{"victor", "viewer", "32000d"},
	{"expired", "admin", "1s"},
}

func (c Closed) tokenFile(user string) string { return filepath.Join(c.Dir, user+".token") }

// newToken runs a command that prints a token.
func (c Closed) newToken(ctx context.Context, args ...string) (string, error) {
	out, err := c.Run(ctx, append(args, "-o", "json")...)
	if err != nil {
		return "", err
	}
	var v struct {
		Token string `json:"token"`
	}
	err = json.Unmarshal(out, &v)
	return v.Token, err
}

// fillUsers creates the users, gives anna a password and a context, and joins and removes a second machine. A silent machine
// on record would keep the cluster from renewing its certificate once both have expired.
func (c Closed) fillUsers(ctx context.Context) error {
	tokens := map[string]string{}
	for _, u := range users {
		token, err := c.newToken(ctx, "user", "create", u.name, "--role", u.role, "--expires", u.expires)
		if err != nil {
			return err
		}
		if err := os.WriteFile(c.tokenFile(u.name), []byte(token), 0o600); err != nil {
			return err
		}
		tokens[u.name] = token
	}
	if _, err := c.run(ctx, annasPassword, "user", "password", "anna", "--password-file", "-", "--identity-dir", filepath.Join(c.Dir, "identity")); err != nil {
		return err
	}
	if _, err := c.run(ctx, tokens["anna"], "context", "add", "kept", "-"); err != nil {
		return err
	}
	token, err := c.newToken(ctx, "machine", "token", "--roles", "gateway")
	if err != nil {
		return err
	}
	if _, err := c.run(ctx, token, "machine", "join", "-", "--name", "retired", "--identity-dir", filepath.Join(c.Dir, "identity-retired")); err != nil {
		return err
	}
	_, err = c.Run(ctx, "machine", "remove", "--yes", "retired")
	return err
}

func (c Closed) checkUsers(ctx context.Context) error {
	var errs []error
	for _, u := range users {
		name, role, err := c.caller(ctx, u.name, "")
		correct := name == u.name && role == u.role
		if u.name == "expired" {
			correct = status.Code(err) == codes.Unauthenticated
		}
		if !correct {
			errs = append(errs, errors.Join(fmt.Errorf("the token of %s is taken for %q with the role %q", u.name, name, role), err))
		}
	}
	if name, role, err := c.caller(ctx, "anna", annasPassword); name != "anna" || role != "operator" {
		errs = append(errs, errors.Join(fmt.Errorf("anna's password signs in %q with the role %q", name, role), err))
	}
	if _, _, err := c.caller(ctx, "anna", "not the password of anna"); status.Code(err) != codes.Unauthenticated {
		errs = append(errs, errors.Join(errors.New("a wrong password is not refused"), err))
	}
	if _, err := c.run(ctx, "", "volume", "list", "--context", "kept"); err != nil {
		errs = append(errs, err)
	}
	if _, _, err := c.callerWith(ctx, nil); status.Code(err) != codes.Unauthenticated {
		errs = append(errs, errors.Join(errors.New("a caller without credentials is not refused"), err))
	}
	return errors.Join(append(errs, c.checkRetired(ctx))...)
}

// caller returns whom the cluster sees behind the token of a user, or behind a sign-in with a password.
func (c Closed) caller(ctx context.Context, user, password string) (name, role string, err error) {
	text, err := os.ReadFile(c.tokenFile(user))
	if err != nil {
		return "", "", err
	}
	token, err := trust.ParseInvitation(string(text))
	if err != nil {
		return "", "", err
	}
	if password != "" {
		r, err := c.Trust.SignIn(ctx, &metav1.SignInRequest{Name: user, Secret: password})
		if err != nil {
			return "", "", err
		}
		token.Secret = r.GetSecret()
	}
	return c.callerWith(ctx, trust.User(token))
}

func (c Closed) callerWith(ctx context.Context, id *trust.Identity) (name, role string, err error) {
	client, err := metaclient.Dial([]string{c.Meta}, metaclient.Options{Identity: id})
	if err != nil {
		return "", "", err
	}
	defer func() { _ = client.Close() }()
	if _, err := client.Admin().ListVolumes(ctx, &metav1.ListVolumesRequest{}); err != nil {
		return "", "", err
	}
	u, err := client.Trust().ShowCaller(ctx, &metav1.ShowCallerRequest{})
	return u.GetName(), u.GetRole(), err
}

// checkRetired verifies that the certificate of the removed machine is still revoked.
func (c Closed) checkRetired(ctx context.Context) error {
	id, err := trust.Open(filepath.Join(c.Dir, "identity-retired"), trust.Gateway, nil)
	if err != nil {
		return err
	}
	client, err := metaclient.Dial([]string{c.Meta}, metaclient.Options{Identity: id})
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }()
	_, err = client.Trust().Follow(ctx, &metav1.FollowRequest{})
	if !slices.ContainsFunc(status.Convert(err).Details(), func(d any) bool { _, ok := d.(*metav1.Removed); return ok }) {
		return errors.Join(errors.New("the removed machine is not refused as removed"), err)
	}
	return nil
}
