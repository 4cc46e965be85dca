package metaserver_test

import (
	"bytes"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const diskUUID = "0f8fad5b-d9cb-469f-a165-70867728950e"

// savedDiskKey returns the disk key in a new recovery key file, which it does not confirm.
func savedDiskKey(t *testing.T, c metav1.TrustClient) []byte {
	t.Helper()
	file := must(c.ExportRecoveryKey(t.Context(), &metav1.ExportRecoveryKeyRequest{}))(t).GetSecret()
	return must(recoverykey.Parse([]byte(file)))(t).Disk.Bytes()
}

func createDiskKey(t *testing.T, c metav1.TrustClient, key []byte) (created bool, err error) {
	t.Helper()
	reply, err := c.CreateDiskKey(t.Context(), &metav1.CreateDiskKeyRequest{Secret: key})
	return reply.GetCreated(), err
}

func diskPassphrase(t *testing.T, c metav1.TrustClient, token string) (string, error) {
	t.Helper()
	reply, err := c.DiskPassphrase(t.Context(), &metav1.DiskPassphraseRequest{Secret: token, Uuid: diskUUID})
	return reply.GetSecret(), err
}

// TestDiskKeyCallers: who gets a passphrase, and who may create the key. Each passphrase has an audit entry without secrets.
func TestDiskKeyCallers(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d, dir := trusting(t)
		anonymous := dial(t, d.address).Trust()
		_, err := createDiskKey(t, anonymous, recoverykey.NewDiskKey())
		wantCode(t, err, codes.FailedPrecondition, "ashlar cluster init")
		root := found(t, d, dir)
		member := func(role string) metav1.TrustClient {
			id, _ := machineOf(t, root, role, role)
			return dialAs(t, id, d.address).Trust()
		}
		chunkserver := member("chunkserver")
		gateway := member("gateway")
		token := must(root.CreateUser(t.Context(), &metav1.CreateUserRequest{Name: "otto", Role: "operator"}))(t).GetInvitation()
		operator := dialAs(t, trust.User(must(trust.ParseInvitation(token))(t)), d.address).Trust()
		encrypts := func() bool {
			return must(chunkserver.CheckJoin(t.Context(), &metav1.CheckJoinRequest{}))(t).GetEncrypted()
		}

		_, err = diskPassphrase(t, chunkserver, "")
		wantCode(t, err, codes.FailedPrecondition, "has no disk key")
		_, err = createDiskKey(t, anonymous, nil)
		wantCode(t, err, codes.Unauthenticated, "needs a certificate")
		for _, c := range []metav1.TrustClient{gateway, operator} {
			_, err = createDiskKey(t, c, nil)
			wantCode(t, err, codes.PermissionDenied, "role admin")
		}
		_, err = createDiskKey(t, chunkserver, recoverykey.NewDiskKey())
		wantCode(t, err, codes.PermissionDenied, "role admin")
		_, err = createDiskKey(t, root, []byte("short"))
		wantCode(t, err, codes.InvalidArgument, "32 bytes")
		_, err = root.CreateDiskKey(t.Context(), &metav1.CreateDiskKeyRequest{Secret: recoverykey.NewDiskKey(), ClusterId: make([]byte, 16)})
		wantCode(t, err, codes.InvalidArgument, "the key is of cluster 0000")
		if encrypts() || !must(createDiskKey(t, chunkserver, nil))(t) || !encrypts() {
			t.Fatal("the first call does not make the cluster encrypt")
		}
		key := savedDiskKey(t, root)
		if must(createDiskKey(t, chunkserver, nil))(t) || must(createDiskKey(t, root, key))(t) {
			t.Error("the key was created again")
		}
		_, err = createDiskKey(t, root, recoverykey.NewDiskKey())
		wantCode(t, err, codes.AlreadyExists, "another disk key")

		want := recoverykey.DiskPassphrase(key, diskUUID)
		v := invite(t, root, 0, "chunkserver")
		invited := dialAs(t, trust.Invited(v), d.address).Trust()
		if must(diskPassphrase(t, chunkserver, ""))(t) != want || must(diskPassphrase(t, invited, v.Secret))(t) != want {
			t.Error("the recovery key file does not give the passphrase")
		}
		_, err = diskPassphrase(t, gateway, "")
		wantCode(t, err, codes.PermissionDenied, "role chunkserver")
		_, err = diskPassphrase(t, invited, invite(t, root, 0, "gateway").Secret)
		wantCode(t, err, codes.PermissionDenied, "role chunkserver")
		_, err = diskPassphrase(t, operator, "")
		wantCode(t, err, codes.Unauthenticated, "no valid certificate")
		_, err = diskPassphrase(t, anonymous, v.Secret)
		wantCode(t, err, codes.PermissionDenied, "TLS")
		_, err = chunkserver.DiskPassphrase(t.Context(), &metav1.DiskPassphraseRequest{Uuid: strings.ToUpper(diskUUID)})
		wantCode(t, err, codes.InvalidArgument, "lower case")
		must(join(t, v, must(trust.NewRequest("third"))(t)))(t)
		_, err = diskPassphrase(t, invited, v.Secret)
		wantCode(t, err, codes.PermissionDenied, "already used")

		var callers []string
		for _, e := range must(root.ListAudit(t.Context(), &metav1.ListAuditRequest{}))(t).GetEntries() {
			if e.GetCall() == "DiskPassphrase" && strings.Contains(e.GetRequest(), diskUUID) && !strings.Contains(e.GetRequest(), v.Secret) {
				callers = append(callers, e.GetCaller())
			}
		}
		if !slices.Equal(callers, []string{"anonymous", "machine chunkserver"}) {
			t.Errorf("the audit log has %q", callers)
		}

		shown := must(root.ShowTrust(t.Context(), &metav1.ShowTrustRequest{}))(t).GetTrust()
		followed := must(gateway.Follow(t.Context(), &metav1.FollowRequest{Daemon: "gateway g", TimeUnixMs: time.Now().UnixMilli()}))(t).GetTrust()
		joined, _ := machineOf(t, root, "fourth", "gateway")
		standby, _ := machineOf(t, root, "fifth", "metaserver")
		if shown.GetDiskKey() != nil || followed == nil || followed.GetDiskKey() != nil || joined.State().GetDiskKey() != nil || standby.State().GetDiskKey() == nil {
			t.Error("the sealed key must go to metaservers, and only to them")
		}
	})
}

// TestDiskKeySurvivesRestore restores metadata from before the key on a metaserver that has never been active.
func TestDiskKeySurvivesRestore(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Metaservers: 2, Chunkservers: 1})
		root := c.Client.Trust()
		active := c.Active()
		c.meta = c.Metaservers[1-slices.Index(c.Metaservers, active)]
		file, _ := save(t, c.Admin)
		must(createDiskKey(t, root, nil))(t)
		c.AwaitAlarm("disk-key-unsaved", time.Minute)
		key := savedDiskKey(t, root)
		c.AwaitHealthy(time.Minute)
		eventually(t, "the standby has the sealed key", func() bool {
			return must(trust.Open(c.meta.Machine.IdentityDir, trust.Metaserver, nil))(t).State().GetDiskKey() != nil
		})
		active.Kill()
		c.meta.Kill()
		loseEtcd(c.Etcd)
		c.meta.Start()
		standby := dialAs(t, must(trust.Open(c.meta.Machine.IdentityDir, trust.Metaserver, nil))(t), c.meta.Address)
		c.Await("the restore", time.Minute, func() error {
			_, err := restore(t.Context(), standby.Admin(), file, true)
			return err
		})
		c.Active()
		c.restart()
		if got := savedDiskKey(t, root); len(key) != recoverykey.DiskKeySize || !bytes.Equal(got, key) {
			t.Errorf("the key is %x, want %x", got, key)
		}
	})
}

// TestDiskKeyAfterLostSealKey: while a disk depends on the lost key, the cluster takes only that key.
func TestDiskKeyAfterLostSealKey(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Chunkservers: 1}, func(m *metaserver.Config) { m.AcceptLostSecrets = true })
		root := c.Client.Trust()
		key := recoverykey.NewDiskKey()
		must(createDiskKey(t, root, key))(t)
		c.Chunkservers[0].Encrypt("ashlar-" + diskUUID)
		if err := os.WriteFile(c.SealKeyFile, []byte(strings.Repeat("b2", 32)), 0o600); err != nil {
			t.Fatal(err)
		}
		c.restart()
		c.AwaitAlarm("disk-key-missing", time.Minute)
		must(root.RotateAuthority(t.Context(), &metav1.RotateAuthorityRequest{}))(t)
		var file *metav1.ExportRecoveryKeyReply
		c.Await("a new authority", time.Minute, func() (err error) {
			file, err = root.ExportRecoveryKey(t.Context(), &metav1.ExportRecoveryKeyRequest{})
			return err
		})
		if !file.GetDiskKeyMissing() || !must(root.CheckJoin(t.Context(), &metav1.CheckJoinRequest{}))(t).GetEncrypted() {
			t.Error("the cluster passes for one without encrypted disks")
		}
		_, err := diskPassphrase(t, root, "")
		wantCode(t, err, codes.FailedPrecondition, "restore-disk-key")
		_, err = createDiskKey(t, root, nil)
		wantCode(t, err, codes.FailedPrecondition, "restore-disk-key")
		_, err = createDiskKey(t, root, recoverykey.NewDiskKey())
		wantCode(t, err, codes.AlreadyExists, "another disk key")
		if !must(createDiskKey(t, root, key))(t) || must(diskPassphrase(t, root, ""))(t) != recoverykey.DiskPassphrase(key, diskUUID) {
			t.Error("the key is not back")
		}
	})
}
