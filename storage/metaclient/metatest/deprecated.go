package metatest

import (
	"cmp"
	"context"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// Cluster is a fake metaserver with one object of each kind. It serves one call at a time. A test may change its fields
// between calls.
//
// Deprecated: Write a fake with the calls that the test needs, and pass it to [Serve].
type Cluster struct {
	constant
	mu    sync.Mutex
	asked []proto.Message

	// Err, if not nil, is returned by all calls.
	Err error
	// During holds the operations that successive ShowCopyset calls return.
	During []*metav1.Operation
	// Copysets is the number of copysets on a chunkserver that is drained.
	Copysets uint32
	// Gone simulates that another administrator has removed the binding.
	Gone bool
	// Volume and Target, if set, are returned instead of the package-level variables.
	Volume *metav1.Volume
	Target *metav1.Target
	// Trash holds the deleted volumes. If nil, the fake acts like a release without a trash.
	Trash []*metav1.Volume
}

// constant implements the calls with fixed responses.
type constant struct {
	metav1.UnimplementedAdminServer
}

// ServeCluster serves a Cluster until the test ends, and returns its address.
//
// Deprecated: Write a fake with the calls that the test needs, and pass it to [Serve].
func ServeCluster(t testing.TB) (*Cluster, string) {
	t.Helper()
	c := &Cluster{}
	return c, Serve(t, c, grpc.UnaryInterceptor(c.intercept))
}

func (c *Cluster) intercept(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.asked = append(c.asked, req.(proto.Message))
	if c.Err != nil {
		return nil, c.Err
	}
	return next(ctx, req)
}

// Asked returns the requests of all calls, in order.
func (c *Cluster) Asked() []proto.Message {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.asked
}

// Volume is the volume of a Cluster.
//
// Deprecated: Write a fake with the calls that the test needs, and pass it to [Serve].
var Volume = &metav1.Volume{
	Id: 7, Name: "v", Size: 4 << 30, ChunkSize: 16 << 20, StripeUnit: 16 << 20, StripeCount: 1, LogicalBlock: 512, Naa: []byte{0x60, 1},
	Serial: "s", AccessGeneration: 2, CreatedUnixMs: 5, State: metav1.VolumeState_VOLUME_STATE_ACTIVE, Allocated: 8192,
	MappedTo: []string{"iqn.x/0"}, Ranges: []*metav1.Range{{Chunks: 256, Copysets: []uint64{3, 1}}},
	Attachments: []*metav1.Attachment{{Initiator: "iqn.h", InitiatorId: 1, Epoch: 4, Gateway: "g", SinceUnixMs: 6, Moves: 1}},
}

// Target is the target of a Cluster.
//
// Deprecated: Write a fake with the calls that the test needs, and pass it to [Serve].
var Target = &metav1.Target{
	Iqn: "iqn.x", Luns: []*metav1.LUN{{Lun: 3, Volume: "v", VolumeId: 7, ReadOnly: true}},
	Initiators: []*metav1.Initiator{{Name: "iqn.h", ChapUser: "u", MutualUser: "m", ChapSecret: "never shown", ChapRotating: true}, {Name: "*"}},
	Redirects:  []*metav1.Redirect{{Gateway: "g", Address: "b:3260", Permanent: true}, {Address: "c:3260"}},
}

func copyset(op *metav1.Operation) *metav1.Copyset {
	return &metav1.Copyset{
		Id: 3, Pool: "default", Leader: 1, Quorum: true, Operation: op,
		Peers: []*metav1.Peer{{Id: 1, Chunkserver: 1, Up: true}, {Id: 9, Chunkserver: 4, Role: metav1.PeerRole_PEER_ROLE_LEARNER}},
	}
}

func (c *Cluster) ListVolumes(_ context.Context, r *metav1.ListVolumesRequest) (*metav1.ListVolumesReply, error) {
	if c.Trash != nil && r.GetDeleted() {
		return &metav1.ListVolumesReply{Volumes: c.Trash}, nil
	}
	return &metav1.ListVolumesReply{Volumes: []*metav1.Volume{Volume}}, nil
}

func (c *Cluster) ShowVolume(context.Context, *metav1.ShowVolumeRequest) (*metav1.Volume, error) {
	return cmp.Or(c.Volume, Volume), nil
}

func (c *Cluster) CreateTarget(context.Context, *metav1.CreateTargetRequest) (*metav1.Target, error) {
	return cmp.Or(c.Target, Target), nil
}

func (c *Cluster) DenyInitiator(context.Context, *metav1.DenyInitiatorRequest) (*metav1.Target, error) {
	if c.Gone {
		return nil, status.Error(codes.NotFound, "gone")
	}
	return cmp.Or(c.Target, Target), nil
}

func (c *Cluster) ShowTarget(context.Context, *metav1.ShowTargetRequest) (*metav1.Target, error) {
	return cmp.Or(c.Target, Target), nil
}

func (c *Cluster) UnmapLUN(context.Context, *metav1.UnmapLUNRequest) (*metav1.Target, error) {
	if c.Gone {
		return nil, status.Error(codes.NotFound, "gone")
	}
	return &metav1.Target{Iqn: "iqn.x", PendingGateways: []string{"g2 (last heard of 3s ago)"}, PendingCopysets: []uint64{3, 7}}, nil
}

func (c *Cluster) DeleteVolume(_ context.Context, r *metav1.DeleteVolumeRequest) (*metav1.DeleteVolumeReply, error) {
	if c.Volume != nil {
		return nil, status.Error(codes.FailedPrecondition, "mapped")
	}
	if c.Trash != nil && !r.GetNow() && r.GetDeleted() == "" {
		return &metav1.DeleteVolumeReply{Id: 7, UntilUnixMs: c.Trash[0].GetUntilUnixMs()}, nil
	}
	return &metav1.DeleteVolumeReply{}, nil
}

func (c *Cluster) ShowCopyset(context.Context, *metav1.ShowCopysetRequest) (*metav1.Copyset, error) {
	if len(c.During) == 0 {
		return copyset(nil), nil
	}
	op := c.During[0]
	c.During = c.During[1:]
	return copyset(op), nil
}

func (c *Cluster) DrainChunkserver(context.Context, *metav1.DrainChunkserverRequest) (*metav1.Chunkserver, error) {
	return &metav1.Chunkserver{Id: 2, Copysets: c.Copysets}, nil
}

func (c *Cluster) ShowChunkserver(context.Context, *metav1.ShowChunkserverRequest) (*metav1.ShowChunkserverReply, error) {
	c.Copysets--
	return &metav1.ShowChunkserverReply{Chunkserver: &metav1.Chunkserver{Id: 2, Copysets: c.Copysets}}, nil
}

var session = &metav1.Session{
	Gateway: "g", Tsih: 5, Isid: "00023d000001", Initiator: "iqn.h", Target: "iqn.x", User: "u", InFlight: 3, Window: 128, Commands: 1000,
	Failed: 7, Aborted: 1, ReadBytes: 1 << 30, WriteBytes: 4096, Keys: map[string]string{"MaxConnections": "4", "InitialR2T": "No"},
	Connections: []*metav1.Connection{{Initiator: "10.0.0.1:5", Portal: "10.0.0.2:3260", DataDigest: "CRC32C"}, {Cid: 1, Initiator: "10.0.0.1:6"}},
}

func (constant) CreateVolume(context.Context, *metav1.CreateVolumeRequest) (*metav1.Volume, error) {
	return Volume, nil
}

func (constant) RenameVolume(_ context.Context, r *metav1.RenameVolumeRequest) (*metav1.Volume, error) {
	return &metav1.Volume{Name: r.GetNewName()}, nil
}

func (constant) ListTargets(context.Context, *metav1.ListTargetsRequest) (*metav1.ListTargetsReply, error) {
	return &metav1.ListTargetsReply{}, nil
}

func (constant) ListCopysets(context.Context, *metav1.ListCopysetsRequest) (*metav1.ListCopysetsReply, error) {
	return &metav1.ListCopysetsReply{Copysets: []*metav1.Copyset{copyset(nil)}}, nil
}

func (constant) ListSessions(context.Context, *metav1.ListSessionsRequest) (*metav1.ListSessionsReply, error) {
	return &metav1.ListSessionsReply{Sessions: []*metav1.Session{session}}, nil
}

func (constant) MapLUN(context.Context, *metav1.MapLUNRequest) (*metav1.Target, error) {
	return Target, nil
}

func (constant) AllowInitiator(context.Context, *metav1.AllowInitiatorRequest) (*metav1.Target, error) {
	return Target, nil
}

func (constant) RedirectTarget(context.Context, *metav1.RedirectTargetRequest) (*metav1.Target, error) {
	return Target, nil
}

func (constant) DeleteTarget(context.Context, *metav1.DeleteTargetRequest) (*metav1.DeleteTargetReply, error) {
	return nil, status.Error(codes.NotFound, "gone")
}

func (constant) ReplacePeer(context.Context, *metav1.ReplacePeerRequest) (*metav1.Copyset, error) {
	return copyset(&metav1.Operation{Kind: "replace-peer", Step: "create", OldPeer: 2, NewPeer: 9, NewChunkserver: 4}), nil
}

func (constant) RemoveChunkserver(context.Context, *metav1.RemoveChunkserverRequest) (*metav1.RemoveChunkserverReply, error) {
	return &metav1.RemoveChunkserverReply{}, nil
}

func (constant) ListGateways(context.Context, *metav1.ListGatewaysRequest) (*metav1.ListGatewaysReply, error) {
	return &metav1.ListGatewaysReply{Gateways: []*metav1.Gateway{
		{Id: 1, Name: "g", Portals: []string{"d:1", "d:2"}, Up: true, Sessions: 4, Version: "1", LastHeartbeatUnixMs: time.Now().UnixMilli()},
		{Id: 2, Name: "h"},
	}}, nil
}

func (constant) RemoveGateway(context.Context, *metav1.RemoveGatewayRequest) (*metav1.RemoveGatewayReply, error) {
	return &metav1.RemoveGatewayReply{}, nil
}

func (constant) ClusterStatus(context.Context, *metav1.ClusterStatusRequest) (*metav1.ClusterStatusReply, error) {
	return &metav1.ClusterStatusReply{
		ClusterId: "c0", Problems: []string{"Chunkserver 2 is down: start it again."}, Capacity: 3 << 40, Used: 1 << 40,
		Metaservers:  []*metav1.Metaserver{{Name: "m1", Address: "a:1", Active: true}},
		Chunkservers: []*metav1.Chunkserver{{Id: 2, Address: "b:1", State: metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN}},
		Gateways:     []*metav1.Gateway{{Id: 1, Name: "g", Portals: []string{"d:1"}, Up: true}},
	}, nil
}

func (constant) UndeleteVolume(_ context.Context, r *metav1.UndeleteVolumeRequest) (*metav1.Volume, error) {
	return &metav1.Volume{Id: 7, Name: r.GetNewName()}, nil
}
