package metaserver_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const oldPassword, newPassword = "the password before", "the password afterwards"

// adminToken creates or replaces an admin, and returns the token.
func adminToken(t *testing.T, root metav1.TrustClient, name string) *trust.Invitation {
	t.Helper()
	r := must(root.CreateUser(t.Context(), &metav1.CreateUserRequest{Name: name, Role: "admin", Replace: true}))(t)
	return must(trust.ParseInvitation(r.GetInvitation()))(t)
}

// browserToken signs in by password, and returns the token of the sign-in.
func browserToken(t *testing.T, root metav1.TrustClient, own *trust.Invitation, name, password string) *trust.Invitation {
	t.Helper()
	v := *own
	v.Secret = must(root.SignIn(t.Context(), &metav1.SignInRequest{Name: name, Secret: password}))(t).GetSecret()
	return &v
}

// restarted stops a metaserver, runs meanwhile, and starts one with an Identity.
func restarted(t *testing.T, d *daemon, id *trust.Identity, meanwhile func()) *daemon {
	t.Helper()
	d.stop(t)
	meanwhile()
	d = start(t, d.cfg, metaserver.Options{Identity: id})
	eventually(t, "the metaserver is active", d.Active)
	return d
}

// TestSetBackRevivesNoCredential: older metadata brings back no revoked token, password, sign-in or machine token.
func TestSetBackRevivesNoCredential(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d, dir := trusting(t)
		root := found(t, d, dir)
		ctx := t.Context()
		anna := adminToken(t, root, "anna")
		removed := adminToken(t, root, "removed")
		replaced := adminToken(t, root, "replaced")
		must(root.SetPassword(ctx, &metav1.SetPasswordRequest{Name: "anna", Secret: oldPassword}))(t)
		cookie := browserToken(t, root, anna, "anna", oldPassword)
		machine := invite(t, root, 0, "metaserver")
		before := recordsOf(t)
		must(join(t, machine, must(trust.NewRequest("second"))(t)))(t)
		must(root.RemoveUser(ctx, &metav1.RemoveUserRequest{Name: "removed"}))(t)
		adminToken(t, root, "replaced")
		must(root.SetPassword(ctx, &metav1.SetPasswordRequest{Name: "anna", Secret: newPassword}))(t)

		id := must(trust.Open(dir, trust.Metaserver, nil))(t) // only the files remember
		d = restarted(t, d, id, func() { setBack(t, before) })
		for _, token := range []*trust.Invitation{removed, replaced, cookie} {
			_, err := dialAs(t, trust.User(token), d.address).Trust().ListUsers(ctx, &metav1.ListUsersRequest{})
			wantCode(t, err, codes.Unauthenticated, "unknown token")
		}
		machine.Metaservers = []string{d.address}
		_, err := join(t, machine, must(trust.NewRequest("third"))(t))
		wantCode(t, err, codes.PermissionDenied, "unknown token")
		c := dialAs(t, trust.User(anna), d.address)
		_, err = c.Trust().SignIn(ctx, &metav1.SignInRequest{Name: "anna", Secret: oldPassword})
		wantCode(t, err, codes.Unauthenticated, "wrong")
		notes := strings.Join(must(c.Admin().ClusterStatus(ctx, &metav1.ClusterStatusRequest{}))(t).GetNotes(), "\n")
		for _, want := range []string{"brought back user anna", "removed users removed, replaced", "password of user anna"} {
			if !strings.Contains(notes, want) {
				t.Errorf("the status lacks %q: %s", want, notes)
			}
		}
	})
}

// TestPasswordProtection: a backup has no unsealed hash, and a sign-in alone sets no password, not even another user's.
func TestPasswordProtection(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d, dir := trusting(t)
		root := found(t, d, dir)
		ctx := t.Context()
		anna := adminToken(t, root, "anna")
		adminToken(t, root, "ben")
		must(root.SetPassword(ctx, &metav1.SetPasswordRequest{Name: "anna", Secret: oldPassword}))(t)
		file, _ := save(t, dial(t, d.address).Admin())
		if text := must(io.ReadAll(must(gzip.NewReader(bytes.NewReader(file)))(t)))(t); bytes.Contains(text, []byte(`"salt"`)) {
			t.Error("the backup has the hash of a password")
		}
		browser := dialAs(t, trust.User(browserToken(t, root, anna, "anna", oldPassword)), d.address).Trust()
		for _, name := range []string{"anna", "ben"} {
			_, err := browser.SetPassword(ctx, &metav1.SetPasswordRequest{Name: name, Secret: newPassword})
			wantCode(t, err, codes.PermissionDenied, "current password")
		}
		must(browser.SetPassword(ctx, &metav1.SetPasswordRequest{Name: "anna", Secret: newPassword, CurrentSecret: oldPassword}))(t)
		browserToken(t, root, anna, "anna", newPassword)
	})
}

// TestTakeOverKeepsMachine: a metaserver whose certificate lacks its role adds that role, and keeps name and id.
func TestTakeOverKeepsMachine(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d, dir := trusting(t)
		root := found(t, d, dir)
		must(root.SetTrust(t.Context(), &metav1.SetTrustRequest{Access: metav1.Access_ACCESS_CLOSED.Enum(), Force: true}))(t)
		before, dir := machineOf(t, root, "second", "chunkserver")
		id := must(trust.Open(dir, trust.Metaserver, nil))(t)
		d = restarted(t, d, id, func() {})
		if m := id.Machine(); m.ID != before.Machine().ID || m.Name != "second" || !slices.Equal(m.Roles, []trust.Role{trust.Metaserver, trust.Chunkserver}) {
			t.Errorf("%+v, before %+v", m, before.Machine())
		}
		if all := d.Term().Credentials.Machines(); len(all) != 2 {
			t.Errorf("%d machines", len(all))
		}
	})
}

// backdate replaces the certificate of a machine with one that was signed 13 months ago.
func backdate(t *testing.T, dir string, role trust.Role) *trust.Identity {
	t.Helper()
	var state auth.State
	for _, record := range tableOf(t, "trust") {
		must(0, json.Unmarshal([]byte(record[strings.Index(record, "{"):]), &state))(t)
	}
	a := state.Authorities[0]
	id := must(trust.Open(dir, role, nil))(t)
	key := must(must(seal.New([]byte(sealKey)))(t).Open(a.Key, seal.AuthorityPlace(a.Certificate)))(t)
	r := must(trust.NewRequest(id.Machine().Name))(t)
	signer := must(trust.OpenAuthority(a.Certificate, []byte(key)))(t)
	der := must(signer.Sign(r.GetRequest(), id.Machine(), [16]byte(id.State().GetClusterId()), time.Now().AddDate(0, -13, 0)))(t)
	must(0, r.Save(dir, &metav1.JoinReply{Certificate: der, Lineage: [][]byte{a.Certificate}, Trust: id.State()}))(t)
	return must(trust.Open(dir, role, nil))(t)
}

// TestOffFor13Months: a machine that starts after the metaserver has renewed its own certificate can still renew.
func TestOffFor13Months(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d, dir := trusting(t)
		_, lateDir := machineOf(t, found(t, d, dir), "late", "gateway")
		own, late := backdate(t, dir, trust.Metaserver), backdate(t, lateDir, trust.Gateway)
		d = restarted(t, d, own, func() {})
		eventually(t, "all daemons had the time to report", d.Term().Credentials.Followers.Complete)
		ctx, cancel := context.WithCancel(t.Context())
		var followers sync.WaitGroup
		defer followers.Wait()
		defer cancel()
		for _, id := range []*trust.Identity{own, late} {
			c := dialAs(t, id, d.address).Trust()
			followers.Go(func() { _ = id.Follow(ctx, c, "daemon") })
			eventually(t, id.Machine().Name+" has renewed", func() bool { return id.Expires().After(time.Now()) })
		}
	})
}
