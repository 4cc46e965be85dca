package metaserver_test

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// sealKey is the content of the seal-key-file of the tests.
var sealKey = strings.Repeat("a1", 32)

// identity opens the Identity of a machine that has not joined.
func identity(t *testing.T) (*trust.Identity, string) {
	t.Helper()
	dir := t.TempDir()
	return must(trust.Open(dir, trust.Metaserver, nil))(t), dir
}

// trusting starts a metaserver with a seal key on a machine without a certificate.
func trusting(t *testing.T, changes ...func(*metaserver.Config)) (*daemon, string) {
	t.Helper()
	cfg := testConfig()
	cfg.SealKeyFile = filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(cfg.SealKeyFile, []byte(sealKey), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, change := range changes {
		change(&cfg)
	}
	id, dir := identity(t)
	return start(t, cfg, metaserver.Options{Identity: id}), dir
}

func dialAs(t *testing.T, id *trust.Identity, addresses ...string) *metaclient.Client {
	t.Helper()
	c := must(metaclient.Dial(addresses, metaclient.Options{Identity: id}))(t)
	t.Cleanup(func() { c.Close() })
	return c
}

// initRequest asks for a first certificate with the seal key.
func initRequest(r *trust.Request, roles ...string) *metav1.InitRequest {
	key, _ := hex.DecodeString(sealKey)
	q := &metav1.InitRequest{Machine: r.CertificateRequest, Roles: roles, Mixed: true}
	q.Proof = trust.RequestProof(key, q)
	return q
}

// found makes the authority of a cluster, gives the machine of its metaserver a certificate, and returns root's client.
func found(t *testing.T, d *daemon, dir string) metav1.TrustClient {
	t.Helper()
	r := must(trust.NewRequest("first"))(t)
	keep(t, d, dir, r, must(dial(t, d.address).Trust().Init(t.Context(), initRequest(r)))(t))
	return dialAs(t, d.identity, d.address).Trust()
}

// keep has a metaserver use an answer to its machine.
func keep(t *testing.T, d *daemon, dir string, r *trust.Request, reply *metav1.JoinReply) {
	t.Helper()
	if err := r.Save(dir, reply); err != nil {
		t.Fatal(err)
	}
	if err := d.identity.Reload(); err != nil {
		t.Fatal(err)
	}
}

// invite returns an invitation for a machine.
func invite(t *testing.T, trusted metav1.TrustClient, seconds uint64, roles ...string) *trust.Invitation {
	t.Helper()
	r := must(trusted.InviteMachine(t.Context(), &metav1.InviteMachineRequest{Roles: roles, ValidSeconds: seconds}))(t)
	return must(trust.ParseInvitation(r.GetInvitation()))(t)
}

// join has a machine join by an invitation.
func join(t *testing.T, v *trust.Invitation, r *trust.Request) (*metav1.JoinReply, error) {
	t.Helper()
	return dialAs(t, trust.Invited(v), v.Metaservers...).Trust().Join(t.Context(), &metav1.JoinRequest{Machine: r.CertificateRequest, Secret: v.Secret})
}

// machineOf makes a machine that has joined.
func machineOf(t *testing.T, trusted metav1.TrustClient, name string, roles ...string) (*trust.Identity, string) {
	t.Helper()
	r := must(trust.NewRequest(name))(t)
	dir := t.TempDir()
	if err := r.Save(dir, must(join(t, invite(t, trusted, 0, roles...), r))(t)); err != nil {
		t.Fatal(err)
	}
	return must(trust.Open(dir, trust.Role(roles[0]), nil))(t), dir
}

// TestInit: the authority is made once, by a caller with the seal key, and a machine whose command was killed repeats it.
func TestInit(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		keyless := testConfig()
		keyless.Cluster = "keyless"
		bare := dial(t, start(t, keyless, metaserver.Options{}).address).Trust()
		r := must(trust.NewRequest("first"))(t)
		q := initRequest(r, "metaserver", "gateway")
		_, err := bare.Init(t.Context(), q)
		wantCode(t, err, codes.FailedPrecondition, "openssl rand -hex 32")

		d, _ := trusting(t)
		c := dial(t, d.address).Trust()
		_, err = c.InviteMachine(t.Context(), &metav1.InviteMachineRequest{Roles: []string{"gateway"}})
		wantCode(t, err, codes.FailedPrecondition, "ashlar cluster init")
		_, err = c.CreateUser(t.Context(), &metav1.CreateUserRequest{Name: "u", Role: "admin"})
		wantCode(t, err, codes.FailedPrecondition, "ashlar cluster init")
		q.Machine.Name = "changed"
		_, err = c.Init(t.Context(), q)
		wantCode(t, err, codes.PermissionDenied, "run ashlar cluster init as root")
		if s := must(c.ShowTrust(t.Context(), &metav1.ShowTrustRequest{}))(t).GetTrust(); s.GetAccess() != metav1.Access_ACCESS_OPEN || len(s.GetAuthorities()) > 0 {
			t.Errorf("a refused call made %v", s)
		}
		q.Machine.Name = "first"
		one := must(c.Init(t.Context(), q))(t)
		if s := one.GetTrust(); s.GetAccess() != metav1.Access_ACCESS_MIXED || len(s.GetAuthorities()) != 1 || len(one.GetMachine().GetRoles()) != 2 ||
			len(one.GetSealKey()) > 0 || one.GetMetaservers()[0] != d.address {
			t.Errorf("the first machine got %v", one)
		}

		again := must(trust.NewRequest("first"))(t) // the first private key was lost
		two := must(c.Init(t.Context(), initRequest(again)))(t)
		if two.GetMachine().GetId() != one.GetMachine().GetId() || string(two.GetTrust().GetAuthorities()[0]) != string(one.GetTrust().GetAuthorities()[0]) {
			t.Errorf("repeated: %v, then %v", one.GetMachine(), two.GetMachine())
		}
		other := must(c.Init(t.Context(), initRequest(must(trust.NewRequest("other"))(t))))(t)
		if other.GetMachine().GetId() == one.GetMachine().GetId() || !proto.Equal(other.GetTrust(), one.GetTrust()) {
			t.Errorf("the machine of another metaserver got %v", other)
		}
		for name, record := range tableOf(t, "trust") {
			if !strings.Contains(record, `"key":"A`) { // the version of a sealed secret; a key in the clear begins with M
				t.Errorf("%s: %s", name, record)
			}
		}
	})
}

// TestJoin: an invitation is good for one machine, until its end, in its own cluster.
func TestJoin(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d, dir := trusting(t)
		c := found(t, d, dir)
		r := must(trust.NewRequest("second"))(t)
		v := invite(t, c, 0, "metaserver", "chunkserver")
		reply := must(join(t, v, r))(t)
		if key, _ := hex.DecodeString(sealKey); string(reply.GetSealKey()) != string(key) || len(reply.GetMachine().GetRoles()) != 2 {
			t.Errorf("joined as %v", reply)
		}
		if again := must(join(t, v, r))(t); again.GetMachine().GetId() != reply.GetMachine().GetId() {
			t.Error("a request whose answer was lost made another machine")
		}
		_, err := join(t, v, must(trust.NewRequest("third"))(t))
		wantCode(t, err, codes.PermissionDenied, "valid for one machine only")

		late := invite(t, c, 1, "gateway")
		time.Sleep(1100 * time.Millisecond)
		_, err = join(t, late, must(trust.NewRequest("late"))(t))
		wantCode(t, err, codes.PermissionDenied, "the token expired on")

		off := must(trust.NewRequest("off"))(t)
		off.TimeUnixMs -= (2 * time.Hour).Milliseconds()
		_, err = join(t, invite(t, c, 0, "gateway"), off)
		wantCode(t, err, codes.FailedPrecondition, time.UnixMilli(off.GetTimeUnixMs()).UTC().Format(time.DateTime))

		_, err = dial(t, d.address).Trust().Join(t.Context(), &metav1.JoinRequest{Machine: r.CertificateRequest, Secret: v.Secret})
		wantCode(t, err, codes.PermissionDenied, "must join over TLS") // it would be in the clear

		o, odir := trusting(t, func(cfg *metaserver.Config) { cfg.Cluster = "other" })
		foreign := invite(t, found(t, o, odir), 0, "gateway")
		foreign.Authority = v.Authority // a caller that does not check the authority
		foreign.Metaservers = v.Metaservers
		_, err = join(t, foreign, must(trust.NewRequest("foreign"))(t))
		wantCode(t, err, codes.PermissionDenied, "for another cluster")

		if all := must(c.ListMachines(t.Context(), &metav1.ListMachinesRequest{}))(t).GetMachines(); len(all) != 2 {
			t.Errorf("machines %v", all)
		}
		for key, record := range tableOf(t, "invitation") {
			if strings.Contains(key+record, v.Secret) {
				t.Error("a secret is on record")
			}
		}
	})
}

// TestRenew: a machine gets its next certificate for the present one, under its own name, unless it was removed.
func TestRenew(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d, dir := trusting(t)
		c := found(t, d, dir)
		id, _ := machineOf(t, c, "second", "gateway")
		r := must(trust.NewRequest("first"))(t)
		q := &metav1.RenewRequest{Machine: r.CertificateRequest}
		second := dialAs(t, id, d.address).Trust()
		eventually(t, "all daemons had the time to report", d.Term().Credentials.Followers.Complete)
		if m := must(second.Renew(t.Context(), q))(t).GetMachine(); m.GetId() != id.Machine().ID || m.GetName() != "second" || len(m.GetRoles()) != 1 {
			t.Errorf("renewed as %v", m)
		}
		_, err := dial(t, d.address).Trust().Renew(t.Context(), q)
		wantCode(t, err, codes.Unauthenticated, "no certificate")
		_, err = c.RemoveMachine(t.Context(), &metav1.RemoveMachineRequest{Name: "first"})
		wantCode(t, err, codes.FailedPrecondition, "the active metaserver runs on first")
		must(c.RemoveMachine(t.Context(), &metav1.RemoveMachineRequest{Name: "second"}))(t)
		_, err = second.Renew(t.Context(), q)
		wantCode(t, err, codes.Unauthenticated, "was removed")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := id.Follow(ctx, second, "gateway late"); !errors.Is(err, trust.ErrRemoved) {
			t.Errorf("a daemon that starts on a removed machine: %v", err)
		}
	})
}

// TestOwnChunkserver: a machine speaks for a chunkserver only after it has registered with its directory.
func TestOwnChunkserver(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d, dir := trusting(t)
		c := found(t, d, dir)
		must(c.SetTrust(t.Context(), &metav1.SetTrustRequest{Access: metav1.Access_ACCESS_CLOSED.Enum(), Force: true}))(t)
		var nodes []metav1.NodeClient
		for _, name := range []string{"a", "b"} {
			id, _ := machineOf(t, c, name, "chunkserver")
			nodes = append(nodes, dialAs(t, id, d.address).Node())
		}
		q := &metav1.RegisterChunkserverRequest{Uuid: bytes.Repeat([]byte{1}, 16), Address: "127.0.0.1:7500", Level: known}
		for n := range nodes { // the disk moves
			q.Id = must(nodes[n].RegisterChunkserver(t.Context(), q))(t).GetId()
			beat := &metav1.ChunkserverHeartbeatRequest{Id: q.GetId(), Address: q.GetAddress(), Level: known}
			must(nodes[n].ChunkserverHeartbeat(t.Context(), beat))(t)
			_, err := nodes[1-n].ChunkserverHeartbeat(t.Context(), beat)
			wantCode(t, err, codes.NotFound, "registered to a machine other than")
		}
	})
}

// TestAudit: each change has one entry without secrets. Reads and refused calls have none.
func TestAudit(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		const iqn = "iqn.2026-11.com.example:audit"
		d, dir := trusting(t)
		c := found(t, d, dir)
		token := must(c.CreateUser(t.Context(), &metav1.CreateUserRequest{Name: "anna", Role: "operator"}))(t).GetInvitation()
		anna := dialAs(t, trust.User(must(trust.ParseInvitation(token))(t)), d.address).Admin()
		must(dial(t, d.address).Admin().CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		must(anna.AllowInitiator(t.Context(), &metav1.AllowInitiatorRequest{
			Iqn: iqn, Initiator: &metav1.Initiator{Name: "*", ChapUser: "host", ChapSecret: "swordfish-123"},
		}))(t)
		must(anna.ListTargets(t.Context(), &metav1.ListTargetsRequest{}))(t)
		_, err := anna.CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: iqn})
		wantCode(t, err, codes.AlreadyExists, "")
		var got []string
		entries := must(c.ListAudit(t.Context(), &metav1.ListAuditRequest{}))(t).GetEntries()
		for _, e := range entries {
			got = append(got, e.GetCaller()+": "+e.GetCall())
		}
		if want := []string{"user anna: AllowInitiator", "anonymous: CreateTarget", "machine first: CreateUser", "anonymous: Init"}; !slices.Equal(got, want) {
			t.Fatalf("%q, want %q", got, want)
		}
		if e := entries[0]; strings.Contains(e.GetRequest(), "swordfish") || !strings.Contains(e.GetRequest(), `"chap_user":"host"`) || e.GetAddress() != "127.0.0.1" {
			t.Error(e)
		}
	})
}

// TestAllKeysLost: root gets into a closed cluster that has lost its seal key and its metaserver's certificate.
func TestAllKeysLost(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d, dir := trusting(t)
		must(found(t, d, dir).SetTrust(t.Context(), &metav1.SetTrustRequest{Access: metav1.Access_ACCESS_CLOSED.Enum(), Force: true}))(t)
		d.stop(t)
		cfg := testConfig()
		cfg.SealKeyFile = d.cfg.SealKeyFile
		if err := os.WriteFile(cfg.SealKeyFile, []byte(strings.Repeat("b2", 32)), 0o600); err != nil {
			t.Fatal(err)
		}
		id, _ := identity(t)
		d = start(t, cfg, metaserver.Options{Identity: id})
		eventually(t, "it names the way out", func() bool { return strings.Contains(d.Why(), "accept-lost-secrets") })
		d.stop(t)
		cfg.AcceptLostSecrets = true
		d = start(t, cfg, metaserver.Options{Identity: id})
		eventually(t, "it is active", d.Active)
		machineOf(t, dialAs(t, id, d.address).Trust(), "second", "gateway")
		_, err := dial(t, d.address).Admin().ListVolumes(t.Context(), &metav1.ListVolumesRequest{})
		wantCode(t, err, codes.Unauthenticated, "needs a certificate")
	})
}
