package csicmd

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/hosts/csi/publish"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// claimPrefix is the prefix of the driver's user.
	claimPrefix = "k8s-"
	mib         = 1 << 20
)

// rig is "ashlar csi --controller" with a limited token on a closed cluster. The test takes the part of the sidecars.
type rig struct {
	csi.ControllerClient
	csi.GroupControllerClient
	csi.SnapshotMetadataClient

	t       *testing.T
	cluster *testcluster.Cluster
	script  *transcript.Script
	// dir has the token.
	dir string
	log logBuffer
	// args are the driver's flags for reaching the cluster. They are ignored if proxy is set.
	args   []string
	proxy  *apiProxy
	driver *driver
	// names counts the names that have been used.
	names int
	// secrets must not appear in the log.
	secrets []string
}

// smallCluster has no worker, which the driver does not need.
func smallCluster() testcluster.Config {
	cfg := testcluster.Small()
	cfg.Workers = 0
	return cfg
}

// testRig runs f in virtual time, with a cluster and a driver behind a proxy. userFlags are added to "user create".
func testRig(t *testing.T, cfg testcluster.Config, userFlags string, f func(*rig)) {
	t.Parallel()
	testcluster.Test(t, cfg, func(t *testing.T, c *testcluster.Cluster) {
		r := &rig{t: t, cluster: c, script: transcript.New(t), dir: t.TempDir()}
		r.script.Adopt("a", c)
		r.newToken(userFlags)
		r.dialDriver()
		url, _, _ := r.startConsole("127.0.0.1:7490")
		r.proxy = &apiProxy{console: url}
		t.Cleanup(r.checkLog)
		r.start()
		defer r.stop()
		f(r)
		r.holds()
	})
}

// long skips a test under -short.
func long(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("long test: run make test-long")
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// says checks that out contains all texts.
func says(t *testing.T, out string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(out, text) {
			t.Errorf("%q is missing in: %s", text, out)
		}
	}
}

// await waits until something has happened.
func (r *rig) await(event string, happened func() bool) {
	r.t.Helper()
	r.cluster.Await(event, 3*time.Minute, func() error {
		if happened() {
			return nil
		}
		return errors.New("it has not happened")
	})
}

// run runs an administrator's command.
func (r *rig) run(format string, args ...any) string {
	r.t.Helper()
	return r.script.Must("ashlar "+format, args...)
}

// newToken creates or replaces the driver's user, and replaces the file as the kubelet does.
func (r *rig) newToken(flags string) {
	text := strings.TrimSpace(r.run("user create kubernetes --role operator --prefix %s %s", claimPrefix, flags))
	token, err := trust.ParseInvitation(text)
	must(r.t, err)
	r.secrets = append(r.secrets, text, token.Secret)
	must(r.t, os.WriteFile(r.dir+"/token.new", []byte(text+"\n"), 0o600))
	must(r.t, os.Rename(r.dir+"/token.new", r.dir+"/token"))
}

// retry repeats a call as a sidecar does, as long as its code is not final.
func (r *rig) retry(call func(context.Context) error) (err error) {
	for began := time.Now(); time.Since(began) < 3*time.Minute; time.Sleep(100 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
		err = call(ctx)
		cancel()
		if !slices.Contains([]codes.Code{codes.Unavailable, codes.Aborted, codes.DeadlineExceeded}, grpcstatus.Code(err)) {
			break
		}
	}
	return err
}

// result returns the result of a call that must succeed.
func result[Q, A any](r *rig, call func(context.Context, Q, ...grpc.CallOption) (A, error), q Q) (reply A) {
	r.t.Helper()
	must(r.t, r.retry(func(ctx context.Context) (err error) {
		reply, err = call(ctx, q)
		return err
	}))
	return reply
}

// refusal makes one call, which must fail with a code and a text.
func refusal[Q, A any](r *rig, call func(context.Context, Q, ...grpc.CallOption) (A, error), q Q, code codes.Code, text string) {
	r.t.Helper()
	if _, err := call(r.t.Context(), q); grpcstatus.Code(err) != code || !strings.Contains(err.Error(), text) {
		r.t.Errorf("%T: %v, want %v with %q", q, err, code, text)
	}
}

func (r *rig) newName(kind string) string {
	r.names++
	return fmt.Sprint(kind, "-", r.names)
}

func rawBlock(mode csi.VolumeCapability_AccessMode_Mode) *csi.VolumeCapability {
	return &csi.VolumeCapability{
		AccessType: &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}}, AccessMode: &csi.VolumeCapability_AccessMode{Mode: mode},
	}
}

// claim returns the request for a new volume. source is the id of a volume or a snapshot, or empty. parameters come in pairs.
func (r *rig) claim(size int64, source string, parameters ...string) *csi.CreateVolumeRequest {
	q := &csi.CreateVolumeRequest{
		Name: r.newName("pvc"), CapacityRange: &csi.CapacityRange{RequiredBytes: size}, Parameters: map[string]string{},
		VolumeCapabilities: []*csi.VolumeCapability{rawBlock(csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER)},
	}
	for pair := range slices.Chunk(parameters, 2) {
		q.Parameters[pair[0]] = pair[1]
	}
	if strings.Contains(source, "@") {
		q.VolumeContentSource = &csi.VolumeContentSource{
			Type: &csi.VolumeContentSource_Snapshot{Snapshot: &csi.VolumeContentSource_SnapshotSource{SnapshotId: source}},
		}
	} else if source != "" {
		q.VolumeContentSource = &csi.VolumeContentSource{
			Type: &csi.VolumeContentSource_Volume{Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: source}},
		}
	}
	return q
}

// create creates a volume as in claim, and returns its id.
func (r *rig) create(size int64, source string, parameters ...string) string {
	r.t.Helper()
	return result(r, r.CreateVolume, r.claim(size, source, parameters...)).GetVolume().GetVolumeId()
}

func (r *rig) take(volume string) string {
	r.t.Helper()
	return result(r, r.CreateSnapshot, &csi.CreateSnapshotRequest{Name: r.newName("snapshot"), SourceVolumeId: volume}).GetSnapshot().GetSnapshotId()
}

// remove deletes volumes and snapshots, in that order.
func (r *rig) remove(ids ...string) {
	r.t.Helper()
	for _, id := range ids {
		if strings.Contains(id, "@") {
			result(r, r.DeleteSnapshot, &csi.DeleteSnapshotRequest{SnapshotId: id})
		} else {
			result(r, r.DeleteVolume, &csi.DeleteVolumeRequest{VolumeId: id})
		}
	}
}

func (r *rig) show(id string) *metav1.Volume {
	r.t.Helper()
	return result(r, r.cluster.Admin.ShowVolume, &metav1.ShowVolumeRequest{Name: "naa:" + id})
}

// holds checks that the volumes with the prefix, and their snapshots and targets, are exactly those with the given ids.
func (r *rig) holds(want ...string) {
	r.t.Helper()
	var got []string
	var targets []string
	ids := map[uint64]string{}
	for _, v := range result(r, r.cluster.Admin.ListVolumes, &metav1.ListVolumesRequest{}).GetVolumes() {
		if strings.HasPrefix(v.GetName(), claimPrefix) && v.GetState() != metav1.VolumeState_VOLUME_STATE_DELETING {
			ids[v.GetId()] = hex.EncodeToString(v.GetNaa())
			for _, b := range v.GetBindings() {
				targets = append(targets, b.GetTarget())
			}
		}
	}
	for _, s := range result(r, r.cluster.Admin.ListSnapshots, &metav1.ListSnapshotsRequest{}).GetSnapshots() {
		if id := ids[s.GetVolumeId()]; id != "" && s.GetState() != metav1.SnapshotState_SNAPSHOT_STATE_DELETING {
			got = append(got, id+"@"+s.GetName())
		}
	}
	for _, target := range result(r, r.cluster.Admin.ListTargets, &metav1.ListTargetsRequest{}).GetTargets() {
		if !slices.Contains(targets, target.GetIqn()) {
			got = append(got, target.GetIqn())
		}
	}
	got = slices.AppendSeq(got, maps.Values(ids))
	slices.Sort(got)
	if !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		r.t.Fatalf("the cluster has %q, want %q", got, want)
	}
}

// attached is a volume in use by a host, with the bytes that it should hold.
type attached struct {
	t    *testing.T
	host *testcluster.Host
	want []byte
}

func (v *attached) write(at, n int) {
	v.t.Helper()
	rand.Read(v.want[at : at+n])
	_, err := v.host.WriteAt(v.want[at:at+n], int64(at))
	must(v.t, err)
}

func (v *attached) unmap(at, n int) {
	v.t.Helper()
	clear(v.want[at : at+n])
	must(v.t, v.host.Unmap(int64(at), int64(n)))
}

func (v *attached) verify() {
	v.t.Helper()
	got := make([]byte, len(v.want))
	_, err := v.host.ReadAt(got, 0)
	must(v.t, err)
	if !bytes.Equal(got, v.want) {
		v.t.Fatalf("%s has other bytes", v.host.Config.Target)
	}
}

// use binds a volume to a host outside Kubernetes while f runs. content is what the volume holds.
func (r *rig) use(id string, content []byte, f func(*attached)) {
	r.t.Helper()
	host := r.cluster.Attach("naa:" + id)
	f(&attached{r.t, host, content})
	host.Logout()
	result(r, r.cluster.Admin.UnbindVolume, &metav1.UnbindVolumeRequest{Volume: "naa:" + id, Host: "host-1"})
}

// written creates a volume of 1 MiB with random data in it.
func (r *rig) written() (id string, content []byte) {
	r.t.Helper()
	id = r.create(mib, "")
	content = make([]byte, mib)
	r.use(id, content, func(v *attached) { v.write(8192, 16384) })
	return id, content
}

// reads checks that a volume has the given size, and starts with content followed by zeroes.
func (r *rig) reads(id string, size int, content []byte) {
	r.t.Helper()
	if got := r.show(id).GetSize(); got != uint64(size) {
		r.t.Fatalf("volume %s has %d bytes, want %d", id, got, size)
	}
	r.use(id, slices.Concat(content, make([]byte, size-len(content))), (*attached).verify)
}

// keyedNode is a node with its key.
type keyedNode struct {
	id  string
	key *publish.Key
}

// node returns a node with a new key.
func (r *rig) node(name string) keyedNode {
	key, err := publish.LoadKey(filepath.Join(r.dir, r.newName("key")))
	must(r.t, err)
	id, err := publish.NodeID(name, key)
	must(r.t, err)
	return keyedNode{id, key}
}

func (n keyedNode) request(volume string, mode csi.VolumeCapability_AccessMode_Mode) *csi.ControllerPublishVolumeRequest {
	return &csi.ControllerPublishVolumeRequest{VolumeId: volume, NodeId: n.id, VolumeCapability: rawBlock(mode)}
}

// open decodes a publish context as the node does, and returns a function that reports whether a login succeeds.
func (r *rig) open(n keyedNode, volume string, reply *csi.ControllerPublishVolumeResponse) (logsIn func() bool) {
	r.t.Helper()
	b, err := publish.Decode(n.key, volume, reply.GetPublishContext())
	must(r.t, err)
	r.secrets = append(r.secrets, b.Secret)
	if strings.Contains(fmt.Sprint(reply.GetPublishContext()), b.Secret) {
		r.t.Error("the publish context shows the secret")
	}
	return func() bool {
		login := wire.Login{Initiator: b.Initiator, Target: b.Target, ISID: [6]byte{0x80, 5: 1}, User: b.User, Secret: b.Secret}
		host, err := wire.Open(r.t.Context(), r.cluster.Gateways[0].Address, login)
		if err != nil {
			return false
		}
		defer host.Close()
		return host.Logout() == nil
	}
}

// blockRanges reads a stream of the SnapshotMetadata service to its end, and returns its ranges as OFFSET+LENGTH in KiB.
// It joins adjacent ranges.
func blockRanges[M interface {
	GetBlockMetadata() []*csi.BlockMetadata
	GetVolumeCapacityBytes() int64
}](receive func() (M, error), perMessage int) (text string, capacity int64, err error) {
	var bounds []int64
	for {
		m, err := receive()
		if err == io.EOF { //nolint:errorlint // gRPC returns it unwrapped
			break
		} else if err != nil {
			return "", 0, err
		}
		capacity = m.GetVolumeCapacityBytes()
		if len(m.GetBlockMetadata()) > perMessage {
			return "", 0, fmt.Errorf("a message has %d ranges", len(m.GetBlockMetadata()))
		}
		for _, b := range m.GetBlockMetadata() {
			if n := len(bounds); n > 0 && bounds[n-1] == b.GetByteOffset() {
				bounds[n-1] += b.GetSizeBytes()
			} else {
				bounds = append(bounds, b.GetByteOffset(), b.GetByteOffset()+b.GetSizeBytes())
			}
		}
	}
	for pair := range slices.Chunk(bounds, 2) {
		text += fmt.Sprintf(" %g+%g", float64(pair[0])/1024, float64(pair[1]-pair[0])/1024)
	}
	return strings.TrimSpace(text), capacity, nil
}

// changes returns the allocated ranges of the snapshot to if from is empty, and otherwise those that differ, as in
// blockRanges.
func (r *rig) changes(ctx context.Context, from, to string, offset int64) (text string, capacity int64, err error) {
	const perMessage = 2
	if from == "" {
		s, err := r.GetMetadataAllocated(ctx, &csi.GetMetadataAllocatedRequest{SnapshotId: to, StartingOffset: offset, MaxResults: perMessage})
		if err != nil {
			return "", 0, err
		}
		return blockRanges(s.Recv, perMessage)
	}
	s, err := r.GetMetadataDelta(ctx, &csi.GetMetadataDeltaRequest{
		BaseSnapshotId: from, TargetSnapshotId: to, StartingOffset: offset, MaxResults: perMessage,
	})
	if err != nil {
		return "", 0, err
	}
	return blockRanges(s.Recv, perMessage)
}
