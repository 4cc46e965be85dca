package gateway

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
)

// exporter is a metaserver that registers one gateway, and exports the next set when that has confirmed the one before.
type exporter struct {
	metav1.UnimplementedNodeServer
	sets      []*metav1.Exports // by revision, from 1 on
	confirmed chan int64
}

func (*exporter) RegisterGateway(context.Context, *metav1.RegisterGatewayRequest) (*metav1.RegisterGatewayReply, error) {
	return &metav1.RegisterGatewayReply{Id: 1, Tpgt: 1, RelativePort: 1, ClusterId: make([]byte, 16)}, nil
}

func (e *exporter) GatewayHeartbeat(_ context.Context, r *metav1.GatewayHeartbeatRequest) (*metav1.GatewayHeartbeatReply, error) {
	select {
	case e.confirmed <- r.GetExportsRevision():
	default:
	}
	return &metav1.GatewayHeartbeatReply{}, nil
}

func (e *exporter) WatchExports(_ *metav1.WatchExportsRequest, s grpc.ServerStreamingServer[metav1.Exports]) error {
	for i, x := range e.sets {
		x.Revision = int64(i + 1)
		if err := s.Send(x); err != nil {
			return err
		}
		if !bytes.Equal(x.GetClusterId(), make([]byte, 16)) { // of another cluster: never confirmed
			continue
		}
		for n := int64(0); n < x.GetRevision(); {
			select {
			case n = <-e.confirmed:
			case <-s.Context().Done():
				return s.Context().Err()
			}
		}
	}
	<-s.Context().Done()
	return s.Context().Err()
}

// exportedVolume is volume 1 as a metaserver exports it.
func exportedVolume(size uint64) *metav1.Volume {
	return &metav1.Volume{
		Id: 1, Name: "v", Size: size, ChunkSize: 1 << 24, StripeUnit: 1 << 24, StripeCount: 1, LogicalBlock: 512, Naa: append([]byte{0x60}, make([]byte, 15)...),
		Serial: "0123456789abcdef", AccessGeneration: 1, State: metav1.VolumeState_VOLUME_STATE_ACTIVE,
		Ranges: []*metav1.Range{{Chunks: 128, Copysets: []uint64{1}}},
	}
}

// runGateway runs a gateway of a metaserver until stop is called, or the test ends.
func runGateway(t *testing.T, meta metav1.NodeServer, log *zap.Logger) (g *Gateway, stop func()) {
	t.Helper()
	cfg := Default()
	cfg.Name = "g"
	cfg.Metaservers = []string{metatest.Serve(t, meta)}
	cfg.Portals = []string{freeport.Address(t)}
	g, err := New(cfg, Options{Log: log})
	must(t, err)
	ended := make(chan error, 1)
	ctx, cancel := context.WithCancel(context.Background())
	go func() { ended <- g.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		<-ended
	})
	t.Cleanup(stop)
	return g, stop
}

// TestSmallerVolume: after etcd was set back a volume that had grown since is smaller. The gateway says so once, and goes on to
// take over and to confirm what is exported.
func TestSmallerVolume(t *testing.T) {
	volume := func(size uint64, targets ...string) *metav1.Exports {
		x := &metav1.Exports{ClusterId: make([]byte, 16), Volumes: []*metav1.Volume{exportedVolume(size)}}
		for _, name := range targets {
			x.Targets = append(x.Targets, &metav1.Target{Iqn: "iqn.2026-11.com.example:" + name, Luns: []*metav1.LUN{{VolumeId: 1}}})
		}
		return x
	}
	meta := &exporter{confirmed: make(chan int64, 1), sets: []*metav1.Exports{
		volume(2<<30, "a"), volume(1<<30, "a"), volume(1<<30, "a", "b"),
	}}
	servesWithOneError(t, meta, "cannot shrink")
}

// servesWithOneError waits until a gateway serves by the third set of exports, and looks at the error that it has logged.
func servesWithOneError(t *testing.T, meta *exporter, text string) {
	t.Helper()
	core, logged := observer.New(zapcore.ErrorLevel)
	g, stop := runGateway(t, meta, zap.New(core))
	for deadline := time.Now().Add(30 * time.Second); g.applied.Load() < 3; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Errorf("the gateway serves by revision %d of 3: %v", g.applied.Load(), logged.All())
			break
		}
	}
	stop()
	if all := logged.All(); len(all) != 1 || !strings.Contains(fmt.Sprint(all[0].Message, all[0].ContextMap()), text) {
		t.Errorf("logged %v, want one error with %q", all, text)
	}
}

// TestExportsOfAnotherCluster: a metaserver that has founded another cluster, because etcd had lost its records, takes nothing from hosts.
func TestExportsOfAnotherCluster(t *testing.T) {
	own := &metav1.Exports{
		ClusterId: make([]byte, 16), Volumes: []*metav1.Volume{exportedVolume(1 << 30)},
		Targets: []*metav1.Target{{Iqn: "iqn.2026-11.com.example:a", Luns: []*metav1.LUN{{VolumeId: 1}}}},
	}
	other := &metav1.Exports{ClusterId: bytes.Repeat([]byte{7}, 16)}
	servesWithOneError(t, &exporter{confirmed: make(chan int64, 1), sets: []*metav1.Exports{own, other, proto.Clone(own).(*metav1.Exports)}}, "another cluster")
}

// TestEarlierCopy: restored metadata predates a move. The exports that a successor would get keep the later copy, to which
// the state of the handles belongs.
func TestEarlierCopy(t *testing.T) {
	at := func(copyID, copyset uint64) *metav1.Exports {
		v := exportedVolume(1 << 30)
		v.CopyId = copyID
		v.Ranges[0].Copysets[0] = copyset
		return &metav1.Exports{ClusterId: make([]byte, 16), Volumes: []*metav1.Volume{v}}
	}
	meta := &exporter{confirmed: make(chan int64, 1), sets: []*metav1.Exports{at(0, 1), at(7, 2), at(0, 1)}}
	g, stop := runGateway(t, meta, zap.NewNop())
	for deadline := time.Now().Add(30 * time.Second); g.applied.Load() < 3; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("the gateway serves by revision %d of 3", g.applied.Load())
		}
	}
	stop()
	if got := g.mu.exports.GetVolumes()[0]; !proto.Equal(got, at(7, 2).GetVolumes()[0]) {
		t.Errorf("the volume is %v", got)
	}
}
