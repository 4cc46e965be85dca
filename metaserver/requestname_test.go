package metaserver_test

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// userOf creates a user and returns its client.
func userOf(t *testing.T, root metav1.TrustClient, address, name, role string) *metaclient.Client {
	t.Helper()
	return dialAs(t, newUser(t, root, name, role), address)
}

func withName(t *testing.T, name string) context.Context {
	return metadata.AppendToOutgoingContext(t.Context(), metaclient.RequestKey, name)
}

// TestRequestNameReused: a call takes effect although another caller, method or request has used its name.
func TestRequestNameReused(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d, dir := trusting(t)
		root := found(t, d, dir)
		ticket := withName(t, "ticket-4711")
		anna := userOf(t, root, d.address, "anna", "admin").Trust()
		bob := userOf(t, root, d.address, "bob", "admin").Trust()
		for _, name := range []string{"lena", "lars"} {
			must(anna.CreateUser(ticket, &metav1.CreateUserRequest{Name: name, Role: "viewer"}))(t)
		}
		_, err := bob.CreateUser(ticket, &metav1.CreateUserRequest{Name: "lena", Role: "viewer"})
		wantCode(t, err, codes.AlreadyExists, "--replace")
		for _, password := range []string{"the first password", "the second password"} {
			must(anna.SetPassword(ticket, &metav1.SetPasswordRequest{Name: "lena", Secret: password}))(t)
		}
		must(bob.SignIn(ticket, &metav1.SignInRequest{Name: "lena", Secret: "the second password"}))(t)
		for _, name := range []string{"lena", "lars", "lena"} { // the last is a retry
			must(anna.RemoveUser(ticket, &metav1.RemoveUserRequest{Name: name}))(t)
		}
		if left := must(anna.ListUsers(ticket, &metav1.ListUsersRequest{}))(t).GetUsers(); len(left) != 2 {
			t.Errorf("users: %v", left)
		}
		_, err = anna.RemoveUser(withName(t, strings.Repeat("n", 65)), &metav1.RemoveUserRequest{Name: "bob"})
		wantCode(t, err, codes.InvalidArgument, "at most 64 bytes")
	})
}

// TestRequestNameInRecords: a volume that remembers its call is not returned to another call with the same name.
func TestRequestNameInRecords(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := oneDisk(t)
		admin := c.Admin
		for _, name := range []string{"ticket-4711", strings.Repeat("5e", 16)} {
			for range 2 {
				must(admin.CreateVolume(withName(t, name), &metav1.CreateVolumeRequest{Name: name, Size: 1 << 30}))(t)
			}
			_, err := admin.CreateVolume(withName(t, name), &metav1.CreateVolumeRequest{Name: name, Size: 2 << 30})
			wantCode(t, err, codes.AlreadyExists, "")
		}
	})
}
