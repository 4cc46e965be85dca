package metaserver_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/metaserver/internal/sealkey"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// sealRig is a closed cluster with a volume that is bound with a generated secret.
type sealRig struct {
	*cluster
	trust metav1.TrustClient
	etcd  *clientv3.Client
	host  *testcluster.Host
	// first is the key in the metaservers' seal-key-file.
	first []byte
}

func newSealRig(t *testing.T, metaservers, workers int) *sealRig {
	t.Helper()
	c := newCluster(t, testcluster.Config{Metaservers: metaservers, Chunkservers: 1, Gateways: 1, Workers: workers})
	r := &sealRig{cluster: c, trust: c.Client.Trust(), etcd: etcdClient(t)}
	r.first = must(trust.ParseSealKey(must(os.ReadFile(c.SealKeyFile))(t)))(t)
	c.CreateVolume("v", 16<<20)
	r.host = r.bindHost()
	return r
}

// bindHost binds the volume, and returns a host with the secret of that call.
func (r *sealRig) bindHost() *testcluster.Host {
	r.t.Helper()
	b := must(r.Admin.BindVolume(r.t.Context(), &metav1.BindVolumeRequest{Volume: "v", Host: "node-1"}))(r.t)
	return r.NewHost(initiator.Config{
		Target: b.GetBinding().GetTarget(), Name: b.GetBinding().GetInitiator(),
		ChapUser: b.GetCredentials().GetChapUser(), ChapSecret: b.GetCredentials().GetChapSecret(),
	})
}

// logsIn reports whether a host's first attempt to log in and read succeeds. It stays logged in.
func logsIn(h *testcluster.Host) bool {
	h.Logout()
	h.Patience = 0
	_, err := h.ReadAt(make([]byte, 4096), 0)
	return err == nil
}

// load makes the host write, each time in a new session. The result stops that, and checks that no login was refused and no
// write lost.
func (r *sealRig) load() (finish func()) {
	const size = 4096
	block := func(n int) []byte { return bytes.Repeat(fmt.Appendf(nil, "%8d", n), size/8) }
	ctx, stop := context.WithCancel(r.t.Context())
	done := make(chan error, 1)
	written := 0
	r.host.Patience = 0
	go func() {
		for ctx.Err() == nil {
			time.Sleep(500 * time.Millisecond)
			_, err := r.host.WriteAt(block(written), int64(written*size))
			var refused *initiator.LoginError
			if errors.As(err, &refused) && refused.Class == 2 { // the initiator's fault, such as a wrong secret
				done <- err
				return
			}
			if err == nil {
				written++
			}
			r.host.Logout()
		}
		done <- nil
	}()
	return func() {
		r.t.Helper()
		stop()
		if err := <-done; err != nil || written == 0 {
			r.t.Fatalf("after %d writes: %v", written, err)
		}
		r.host.Patience = time.Minute
		have := make([]byte, written*size)
		must(r.host.ReadAt(have, 0))(r.t)
		for n := range written {
			if !bytes.Equal(have[n*size:][:size], block(n)) {
				r.t.Fatalf("write %d of %d is lost", n, written)
			}
		}
	}
}

func (r *sealRig) rotate(force bool) {
	r.t.Helper()
	must(r.trust.RotateSealKey(r.t.Context(), &metav1.RotateSealKeyRequest{Force: force}))(r.t)
}

// awaitProgress waits until the progress contains text or, if that is empty, for the end of the replacement.
func (r *sealRig) awaitProgress(text string) (reply *metav1.SealKeyReply) {
	r.t.Helper()
	r.Await("the progress "+text, 3*time.Minute, func() (err error) {
		reply, err = r.trust.ShowSealKey(r.t.Context(), &metav1.ShowSealKeyRequest{})
		if have := reply.GetRotation(); err == nil && (!strings.Contains(have, text) || text == "" && have != "") {
			return fmt.Errorf("it is %q", have)
		}
		return err
	})
	return reply
}

// kindsToChange waits for the end of a replacement, and returns the kinds of the secrets that it lists.
func (r *sealRig) kindsToChange() string {
	r.t.Helper()
	var kinds []string
	for _, c := range r.awaitProgress("").GetChanges() {
		kinds = append(kinds, c.GetKind())
	}
	return strings.Join(slices.Compact(kinds), " ")
}

// recoveryKey saves a recovery key file.
func (r *sealRig) recoveryKey() (recoverykey.Key, string) {
	r.t.Helper()
	text := must(r.trust.ExportRecoveryKey(r.t.Context(), &metav1.ExportRecoveryKeyRequest{Confirms: true}))(r.t).GetSecret()
	key := must(recoverykey.Parse([]byte(text)))(r.t)
	must(r.trust.ConfirmRecoveryKey(r.t.Context(), &metav1.ConfirmRecoveryKeyRequest{Sum: key.Sum()}))(r.t)
	return key, text
}

// stored returns all records in etcd, by table and key.
func (r *sealRig) stored() map[string][]byte {
	r.t.Helper()
	records := map[string][]byte{}
	for _, kv := range must(r.etcd.Get(r.t.Context(), prefix, clientv3.WithPrefix()))(r.t).Kvs {
		records[strings.TrimPrefix(string(kv.Key), prefix)] = kv.Value
	}
	return records
}

func (r *sealRig) sealRecord() (record sealkey.Record) {
	r.t.Helper()
	for _, kv := range must(r.etcd.Get(r.t.Context(), prefix+sealkey.Table+"/state"))(r.t).Kvs {
		if err := json.Unmarshal(kv.Value[1:], &record); err != nil {
			r.t.Fatal(err)
		}
	}
	return record
}

var base64String = regexp.MustCompile(`"[A-Za-z0-9+/]{44,}=*"`)

// tablesSealedWith returns the tables that have a field sealed with a key. It relies only on the format of a sealed secret.
func (r *sealRig) tablesSealedWith(key []byte) (tables []string) {
	r.t.Helper()
	sum := sha256.Sum256(key)
	for name, record := range r.stored() {
		for _, quoted := range base64String.FindAll(record, -1) {
			field, _ := base64.StdEncoding.DecodeString(strings.Trim(string(quoted), `"`))
			if bytes.HasPrefix(field, append([]byte{1}, sum[:4]...)) {
				table, _, _ := strings.Cut(name, "/")
				tables = append(tables, table)
			}
		}
	}
	slices.Sort(tables)
	return slices.Compact(tables)
}

// keyOn returns the key in a machine's seal.key.
func keyOn(t *testing.T, m *testcluster.Machine) []byte {
	t.Helper()
	return must(trust.ParseSealKey(must(os.ReadFile(trust.SealKeyFile(m.IdentityDir)))(t)))(t)
}

// expectReplaced waits for the end of a replacement, checks that the old key opens nothing, and returns the new one.
func (r *sealRig) expectReplaced(old []byte) recoverykey.Key {
	r.t.Helper()
	r.awaitProgress("")
	key, _ := r.recoveryKey()
	if left := r.tablesSealedWith(old); len(left) > 0 || bytes.Equal(key.Seal, old) {
		r.t.Errorf("the old key is still in use: tables %v", left)
	}
	for name, record := range r.stored() {
		if containsKey(record, key.Seal) {
			r.t.Errorf("%s has the new key", name)
		}
	}
	return key
}

func containsKey(text, key []byte) bool {
	return bytes.Contains(text, []byte(hex.EncodeToString(key))) || bytes.Contains(text, []byte(base64.RawStdEncoding.EncodeToString(key)))
}
