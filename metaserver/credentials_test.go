package metaserver_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

// exportedCredentials returns the users and secrets that a gateway has for the only access entry.
func exportedCredentials(g *gateway) string {
	i := g.exports().GetTargets()[0].GetInitiators()[0]
	all := []string{i.GetChapUser(), i.GetChapSecret(), i.GetChapOldSecret(), i.GetMutualUser(), i.GetMutualSecret()}
	return strings.Join(strings.Fields(strings.Join(all, " ")), " ")
}

// TestOmittedCredentialsAreKept makes the same changes with BindVolume and with AllowInitiator.
func TestOmittedCredentialsAreKept(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const host, long = "iqn.2026-11.com.example:a", "a-secret-of-more-than-16-bytes"
		b := newBoundVolume(oneDisk(t))
		ctx := t.Context()
		type credentials = metav1.BindingCredentials
		bind := func(c *credentials, replace bool) error {
			_, err := b.Admin.BindVolume(ctx, &metav1.BindVolumeRequest{
				Volume: "v", Host: host, Initiator: host, Credentials: c, ReplaceCredentials: replace, LongSecrets: c.GetChapSecret() == long,
			})
			return err
		}
		allow := func(c *credentials, replace bool) error {
			_, err := b.Admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{
				Iqn: b.show().GetBindings()[0].GetTarget(), ReplaceCredentials: replace, LongSecrets: c.GetChapSecret() == long,
				Initiator: &metav1.Initiator{
					Name: host, ChapUser: c.GetChapUser(), ChapSecret: c.GetChapSecret(), ChapOldSecret: c.GetChapOldSecret(),
					MutualUser: c.GetMutualUser(), MutualSecret: c.GetMutualSecret(),
				},
			})
			return err
		}
		for call, change := range []func(*credentials, bool) error{bind, allow} {
			for n, step := range []struct {
				given         *credentials
				replace       bool
				refusal, want string
			}{
				{given: &credentials{}},
				{given: &credentials{MutualUser: "m", MutualSecret: "target-secret"}, refusal: "mutual CHAP requires CHAP"},
				{given: &credentials{ChapUser: "u", ChapSecret: long, ChapOldSecret: "first-secret"}, want: "u " + long + " first-secret"},
				{given: &credentials{MutualUser: "m", MutualSecret: "target-secret"}, want: "u " + long + " first-secret m target-secret"},
				{given: &credentials{}, want: "u " + long + " first-secret m target-secret"},
				{given: &credentials{ChapUser: "w", ChapSecret: "third-secret"}, want: "w third-secret m target-secret"},
				{given: &credentials{ChapUser: "w", ChapSecret: "target-secret"}, refusal: "are the same", want: "w third-secret m target-secret"},
				{given: &credentials{ChapUser: "w", ChapSecret: "third-secret"}, replace: true, want: "w third-secret"},
				{given: &credentials{}, replace: true},
			} {
				err := change(step.given, step.replace)
				if step.refusal != "" {
					wantCode(t, err, codes.InvalidArgument, step.refusal)
				} else if err != nil {
					t.Fatalf("call %d, step %d: %v", call, n, err)
				}
				if got := exportedCredentials(b.gateway); got != step.want {
					t.Errorf("call %d, step %d: %q, want %q", call, n, got, step.want)
				}
			}
		}
		wantCode(t, bind(nil, true), codes.InvalidArgument, "send an empty message")
	})
}

// TestGeneratedSecretIsKept: after an administrator has allowed or bound a host again, its driver still gets the secret.
func TestGeneratedSecretIsKept(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const own = "iqn.2026-11.com.example:a"
		b := newBoundVolume(oneDisk(t))
		ctx := t.Context()
		q := &metav1.BindVolumeRequest{Volume: "v", Host: "a", Initiator: own}
		first := must(b.Admin.BindVolume(ctx, q))(t)
		must(b.Admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: first.GetBinding().GetTarget(), Initiator: &metav1.Initiator{Name: own}}))(t)
		must(b.Admin.BindVolume(ctx, &metav1.BindVolumeRequest{Volume: "v", Host: own, Initiator: own, Credentials: &metav1.BindingCredentials{}}))(t)
		if again := must(b.Admin.BindVolume(ctx, q))(t); first.GetCredentials().GetChapSecret() == "" || !proto.Equal(again, first) {
			t.Errorf("%v, want %v", again, first)
		}
	})
}

// TestCredentialsAfterLostKey: an entry whose secrets cannot be kept does not become open, and a new secret repairs it.
func TestCredentialsAfterLostKey(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		const iqn, host = "iqn.2026-11.com.example:t", "iqn.2026-11.com.example:h"
		cfg := testConfig()
		ctx := t.Context()
		cfg.SealKeyFile = filepath.Join(t.TempDir(), "key")
		cfg.AcceptLostSecrets = true
		startWithKey := func(digit string) (*daemon, metav1.AdminClient) {
			if err := os.WriteFile(cfg.SealKeyFile, []byte(strings.Repeat(digit, 64)), 0o600); err != nil {
				t.Fatal(err)
			}
			d := start(t, cfg, metaserver.Options{})
			eventually(t, "the metaserver is active", d.Active)
			return d, dial(t, d.address).Admin()
		}
		d, admin := startWithKey("1")
		must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		must(admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{
			Name: host, ChapUser: "u", ChapSecret: "first-secret", MutualUser: "m", MutualSecret: "target-secret",
		}}))(t)
		d.stop(t)

		_, admin = startWithKey("2")
		_, err := admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: host}})
		wantCode(t, err, codes.FailedPrecondition, "cannot be decrypted")
		repair := &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: host, ChapUser: "w", ChapSecret: "other-secret"}}
		if i := must(admin.AllowInitiator(ctx, repair))(t).GetInitiators()[0]; i.GetChapUser() != "w" || i.GetMutualUser() != "" {
			t.Errorf("after the repair: %v", i)
		}
	})
}

// TestWildcardOfLimitedUser: a limited user cannot offer a volume to every host without CHAP. An existing entry stays valid.
func TestWildcardOfLimitedUser(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTenancy(t)
		ctx := t.Context()
		c.create(c.tenant, "t-a")
		root := c.root.Admin()
		tenant := c.tenant.Admin()
		open := &metav1.BindVolumeRequest{Volume: "t-a", Host: "*", Initiator: "*", Credentials: &metav1.BindingCredentials{}}
		_, err := tenant.BindVolume(ctx, open)
		wantCode(t, err, codes.PermissionDenied, "without CHAP")

		chap := proto.CloneOf(open)
		chap.Credentials = &metav1.BindingCredentials{ChapUser: "u", ChapSecret: "first-secret"}
		must(tenant.BindVolume(ctx, chap))(t)
		open.ReplaceCredentials = true
		_, err = tenant.BindVolume(ctx, open)
		wantCode(t, err, codes.PermissionDenied, "without CHAP")

		must(root.BindVolume(ctx, open))(t)
		must(tenant.BindVolume(ctx, open))(t)
	})
}

// TestWildcardOmitsVolumeNames: even if a gateway accepts the login, it gets no epoch for it.
func TestWildcardOmitsVolumeNames(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b := newBoundVolume(oneDisk(t))
		q := &metav1.BindVolumeRequest{Volume: "v", Host: "*", Initiator: "*", Credentials: &metav1.BindingCredentials{}}
		binding := must(b.Admin.BindVolume(t.Context(), q))(t).GetBinding()
		binding.Initiator = "iqn.2026-11.com.example:a"
		must(b.attach(binding))(t)
		binding.Initiator = iscsiname.VolumePrefix + "60.0"
		if r, err := b.attach(binding); err == nil {
			t.Errorf("the name of another volume is attached: %v", r)
		}
	})
}
