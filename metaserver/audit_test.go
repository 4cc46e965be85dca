package metaserver_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// auditOf returns the call and the request of a caller's entries, the newest first.
func auditOf(t *testing.T, c metav1.TrustClient, caller string) (out []string) {
	t.Helper()
	for _, e := range must(c.ListAudit(t.Context(), &metav1.ListAuditRequest{Caller: caller, Limit: 1000}))(t).GetEntries() {
		out = append(out, e.GetCall()+" "+e.GetRequest())
	}
	return out
}

// TestAuditCannotBeFlushed: users who make many changes are refused before an entry is lost. Others can still work.
func TestAuditCannotBeFlushed(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		cfg := testConfig()
		cfg.SealKeyFile = filepath.Join(t.TempDir(), "key")
		cfg.AuditMaxBytes = metaserver.AuditBytesMin
		if err := os.WriteFile(cfg.SealKeyFile, []byte(sealKey), 0o600); err != nil {
			t.Fatal(err)
		}
		id, dir := identity(t)
		d := start(t, cfg, metaserver.Options{Identity: id})
		root := found(t, d, dir)
		targets := 0
		create := func(a metav1.AdminClient) error {
			targets++
			_, err := a.CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: fmt.Sprintf("iqn.2026-11.com.example:%0190d", targets)})
			return err
		}
		olga := userOf(t, root, d.address, "olga", "operator").Admin()
		anna := userOf(t, root, d.address, "anna", "admin").Admin()
		for _, user := range []struct {
			name  string
			admin metav1.AdminClient
		}{{"olga", olga}, {"anna", anna}} {
			made := 0
			err := create(user.admin)
			for ; err == nil && made < 200; err = create(user.admin) {
				made++
			}
			wantCode(t, err, codes.ResourceExhausted, "audit-max-bytes")
			if got := auditOf(t, root, user.name); made < 20 || len(got) != made {
				t.Errorf("%s has made %d changes, and has %d entries", user.name, made, len(got))
			}
		}
		if got := auditOf(t, root, "anonymous"); len(got) != 1 || !tells(t, olga, "user olga") {
			t.Errorf("the first entry is gone (%q), or no alarm names the user", got)
		}
		privileged := dialAs(t, id, d.address).Admin()
		for range 60 { // beyond the capacity
			if err := create(privileged); err != nil {
				t.Fatalf("root: %v", err)
			}
		}
		d.stop(t)
		cfg.AuditMaxBytes *= 4
		startAt(t, cfg, metaserver.Options{Identity: id}, d.address)
		if err := create(olga); err != nil {
			t.Errorf("with a larger capacity: %v", err)
		}
	})
}

// TestAuditOfRepeatedBind: each reply with a CHAP secret has one entry, even if the call changes nothing. A caller who
// can store no entry gets no secret.
func TestAuditOfRepeatedBind(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTenancy(t, func(cfg *metaserver.Config) { cfg.AuditMaxBytes = metaserver.AuditBytesMin })
		ctx := t.Context()
		c.create(c.tenant, "t-a")
		q := &metav1.BindVolumeRequest{Volume: "t-a", Host: "node-1", Note: strings.Repeat("n", 500)}
		secret := must(c.tenant.Admin().BindVolume(ctx, q))(t).GetCredentials().GetChapSecret()
		if got := auditOf(t, c.root.Trust(), "tenant"); len(got) != 2 {
			t.Errorf("a creation and a binding have the entries %q", got)
		}

		olga := c.user(&metav1.CreateUserRequest{Name: "olga", Role: "operator"}).Admin()
		must(olga.UnbindVolume(ctx, &metav1.UnbindVolumeRequest{Volume: "t-a", Host: "node-2"}))(t) // no change, no secret and no entry
		replies := 0
		r, err := olga.BindVolume(ctx, q)
		for ; r.GetCredentials().GetChapSecret() == secret && replies < 500; replies++ {
			r, err = olga.BindVolume(ctx, q)
		}
		wantCode(t, err, codes.ResourceExhausted, "audit-max-bytes")
		got := auditOf(t, c.root.Trust(), "olga")
		if replies == 0 || len(got) != replies || strings.Contains(strings.Join(got, ""), secret) {
			t.Errorf("%d replies with the secret have the entries %q", replies, got)
		}
	})
}

// TestAuditOfSignIns: a sign-in has its user as the caller, and no text that the call ignores. A viewer adds few entries.
func TestAuditOfSignIns(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d, dir := trusting(t)
		root := found(t, d, dir)
		victor := userOf(t, root, d.address, "victor", "viewer").Trust()
		must(root.SetPassword(t.Context(), &metav1.SetPasswordRequest{Name: "victor", Secret: "a long password"}))(t)
		must(root.SignIn(t.Context(), &metav1.SignInRequest{Name: "victor", Secret: "a long password"}))(t)
		must(victor.SignIn(t.Context(), &metav1.SignInRequest{Name: "anna", ByToken: true}))(t)
		must(victor.SignOut(t.Context(), &metav1.SignOutRequest{}))(t) // with the user's own token, so it changes nothing
		if got, want := auditOf(t, root, "victor"), []string{`SignIn {"by_token":true}`, `SignIn {"name":"victor","secret":"(hidden)"}`}; !slices.Equal(got, want) {
			t.Errorf("%q, want %q", got, want)
		}
		var err error
		for n := 0; n < 200 && err == nil; n++ {
			_, err = victor.SignIn(t.Context(), &metav1.SignInRequest{ByToken: true})
		}
		wantCode(t, err, codes.ResourceExhausted, "within an hour")
	})
}

// TestFailedSignInIsLogged: the log of the daemon names the user and the browser, but no text that may be a password.
func TestFailedSignInIsLogged(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		first, dir := trusting(t)
		newUser(t, found(t, first, dir), "anna", "admin")
		first.stop(t)
		core, logged := observer.New(zap.WarnLevel)
		id := must(trust.Open(dir, trust.Metaserver, zap.New(core)))(t)
		c := dialAs(t, id, start(t, first.cfg, metaserver.Options{Identity: id}).address).Trust()
		ctx := metadata.AppendToOutgoingContext(t.Context(), "x-forwarded-for", "192.0.2.7:50000")
		for name, want := range map[string]string{"anna": "SignIn as anna for a browser at 192.0.2.7", "my-password": "SignIn for a browser at 192.0.2.7"} {
			_, err := c.SignIn(ctx, &metav1.SignInRequest{Name: name, Secret: "a wrong password"})
			if err == nil || logged.FilterField(zap.String("call", want)).Len() != 1 {
				t.Errorf("%v; the log lacks %q: %v", err, want, logged.All())
			}
		}
	})
}

// TestAuditOfIDs: calls that take the id of a volume have its name in their entries. A writer of an import gets one.
func TestAuditOfIDs(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := oneDisk(t)
		admin := c.Admin
		ctx := t.Context()
		golden := must(admin.BeginImport(ctx, &metav1.CreateVolumeRequest{Name: "golden", Size: 1 << 30}))(t).GetId()
		for range 2 {
			must(admin.WriteImport(ctx, &metav1.WriteImportRequest{VolumeId: golden}))(t)
		}
		payroll := fmt.Sprint(must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "payroll", Size: 1 << 30}))(t).GetId())
		must(admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "payroll"}))(t)
		_, err := admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "scratch", Deleted: payroll})
		wantCode(t, err, codes.InvalidArgument, "different volumes")
		must(admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Deleted: payroll}))(t)
		got := auditOf(t, dial(t, c.meta.Address).Trust(), "")
		if len(got) != 5 || got[0] != `DeleteVolume {"deleted":"`+payroll+`","volume_name":"payroll"}` ||
			got[3] != fmt.Sprintf(`WriteImport {"volume_id":"%d","volume_name":"golden"}`, golden) {
			t.Errorf("%q", got)
		}
	})
}

// TestAuditWhenEtcdIsFull: a backup works while etcd is full, and gets its entry afterwards.
func TestAuditWhenEtcdIsFull(t *testing.T) {
	withEtcd(t, func(t *testing.T, etcd *testetcd.Etcd) {
		d := start(t, testConfig(), metaserver.Options{})
		eventually(t, "it is active", d.Active)
		setNoSpace(t, etcd, pb.AlarmRequest_ACTIVATE)
		c := dial(t, d.address)
		save(t, c.Admin())
		setNoSpace(t, etcd, pb.AlarmRequest_DEACTIVATE)
		eventually(t, "the backup has its entry", func() bool { return strings.Join(auditOf(t, c.Trust(), ""), "\n") == "Backup {}" })
	})
}
