package dev

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// TestUntilDone: a step is repeated while the cluster is not ready for it, and if that lasts it is told why. A full disk is an error
// soon, because it does not pass by itself.
func TestUntilDone(t *testing.T) {
	notYet := status.Error(codes.Unavailable, "no leader yet")
	noRoom := status.Error(codes.ResourceExhausted, "no copyset has room")
	refused := status.Error(codes.InvalidArgument, "no such size")
	for _, x := range []struct {
		what  string
		err   error
		until time.Duration // then the step succeeds
		want  error
		told  bool
	}{
		{"at once", nil, 0, nil, false},
		{"soon", notYet, 2 * time.Second, nil, false},
		{"late", notYet, 20 * time.Second, nil, true},
		{"room that was not told of yet", noRoom, 2 * time.Second, nil, false},
		{"no room", noRoom, time.Hour, noRoom, true},
		{"refused", refused, time.Hour, refused, false},
		{"never", notYet, time.Hour, context.DeadlineExceeded, true},
	} {
		t.Run(x.what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), readyTimeout)
				defer cancel()
				told := false
				began := time.Now()
				err := retryUntilReady(ctx, func(err error) { told = told || errors.Is(err, x.err) }, func(context.Context) error {
					if time.Since(began) >= x.until {
						return nil
					}
					return x.err
				})
				if !errors.Is(err, x.want) || told != x.told {
					t.Errorf("%v, told %t; want %v, %t", err, told, x.want, x.told)
				}
				if took := time.Since(began); x.want == noRoom && took > 2*reportNoSpaceAfter {
					t.Errorf("told after %v", took)
				}
			})
		})
	}
}

// someCluster answers with its chunkservers and one copyset that serves.
type someCluster struct {
	metav1.AdminClient
	states []metav1.ChunkserverState
}

func (c someCluster) ListChunkservers(context.Context, *metav1.ListChunkserversRequest, ...grpc.CallOption) (*metav1.ListChunkserversReply, error) {
	r := &metav1.ListChunkserversReply{}
	for _, s := range c.states {
		r.Chunkservers = append(r.Chunkservers, &metav1.Chunkserver{State: s})
	}
	return r, nil
}

func (someCluster) ListCopysets(context.Context, *metav1.ListCopysetsRequest, ...grpc.CallOption) (*metav1.ListCopysetsReply, error) {
	return &metav1.ListCopysetsReply{Copysets: []*metav1.Copyset{{Id: 1, Leader: 1}}}, nil
}

// TestCopysetsServe: a cluster is ready when all its chunkservers run; one that is being drained does.
func TestCopysetsServe(t *testing.T) {
	const up, down, draining = metav1.ChunkserverState_CHUNKSERVER_STATE_UP, metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN,
		metav1.ChunkserverState_CHUNKSERVER_STATE_DRAINING
	for _, c := range []struct {
		states []metav1.ChunkserverState
		want   bool
	}{
		{[]metav1.ChunkserverState{up, up, up}, true},
		{[]metav1.ChunkserverState{up, draining, up}, true},
		{[]metav1.ChunkserverState{up, down, up}, false},
		{[]metav1.ChunkserverState{up, down, up, up}, true}, // its directory was lost, and another one is in its place
	} {
		if err := copysetsServe(t.Context(), someCluster{states: c.states}, 3); (err == nil) != c.want {
			t.Errorf("%v: %v", c.states, err)
		}
	}
}

// withVolumes keeps volumes.
type withVolumes struct {
	metav1.AdminClient
	volumes []*metav1.Volume
}

func (c *withVolumes) ShowVolume(_ context.Context, r *metav1.ShowVolumeRequest, _ ...grpc.CallOption) (*metav1.Volume, error) {
	for _, v := range c.volumes {
		if v.GetName() == r.GetName() {
			return v, nil
		}
	}
	return nil, status.Error(codes.NotFound, "no such volume")
}

func (c *withVolumes) ListVolumes(context.Context, *metav1.ListVolumesRequest, ...grpc.CallOption) (*metav1.ListVolumesReply, error) {
	return &metav1.ListVolumesReply{Volumes: c.volumes}, nil
}

func (c *withVolumes) CreateVolume(_ context.Context, r *metav1.CreateVolumeRequest, _ ...grpc.CallOption) (*metav1.Volume, error) {
	v := &metav1.Volume{Name: r.GetName(), Size: r.GetSize()}
	c.volumes = append(c.volumes, v)
	return v, nil
}

// TestVolumeThatIsThere: a volume of another size is told of if somebody asked for the size, and one that is spelled otherwise is refused.
func TestVolumeThatIsThere(t *testing.T) {
	for _, c := range []struct {
		ask     string
		given   bool
		told    string
		refused string
	}{
		{"demo=1GiB", true, "", ""},
		{"demo=2G", true, "with size 1GiB, not 2GiB (to grow it: ashlar volume resize demo --size 2G --meta 127.0.0.1:7400)", ""},
		{"demo=512M", true, "with size 1GiB, not 512MiB\n", ""},
		{"demo=4GiB", false, "", ""},
		{"Demo=1GiB", true, "", "--volume demo=1GiB"},
		{"other=1GiB", true, "", ""},
	} {
		o := &options{dir: "d", portal: "127.0.0.1:3260", meta: "127.0.0.1:7400", metaservers: 1, chunkservers: 3, gateways: 1, logLevel: "info"}
		o.volume, o.volumeGiven = c.ask, c.given
		if err := o.complete(); err != nil {
			t.Fatal(err)
		}
		var told strings.Builder
		cluster := &withVolumes{volumes: []*metav1.Volume{{Name: "demo", Size: 1 << 30}}}
		err := (&volumeSetup{admin: cluster, opts: o, stderr: &told}).volume(t.Context())
		if (err != nil) != (c.refused != "") || err != nil && !strings.Contains(err.Error(), c.refused) {
			t.Errorf("%s: %v, want %q", c.ask, err, c.refused)
		}
		if !strings.Contains(told.String(), c.told) || c.told == "" && told.Len() > 0 {
			t.Errorf("%s: told %q, want %q", c.ask, &told, c.told)
		}
		if _, err := cluster.ShowVolume(t.Context(), &metav1.ShowVolumeRequest{Name: o.volumeName}); (err == nil) != (c.refused == "") {
			t.Errorf("%s: the volume is there: %t", c.ask, err == nil)
		}
	}
}

// TestFewerChunkservers: when the store does not serve because chunkservers of an earlier run were not started, that is said.
func TestFewerChunkservers(t *testing.T) {
	o := &options{dir: t.TempDir(), chunkservers: 3}
	noLeader := errors.New("copyset 14 has no leader yet")
	for n := 1; n <= 5; n++ {
		if err := o.allStarted(noLeader); !errors.Is(err, noLeader) || strings.Contains(err.Error(), "--chunkservers 4") != (n == 5) {
			t.Errorf("with the data of %d: %v", n-1, err)
		}
		if err := os.Mkdir(filepath.Join(o.dir, fmt.Sprintf("chunkserver-%d", n)), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := o.allStarted(nil); err != nil {
		t.Error(err)
	}
}

// TestOwnGatewayIsNoProblem: gateways start last, so nobody is told to remove them while the store starts.
func TestOwnGatewayIsNoProblem(t *testing.T) {
	o := &options{gateways: 2}
	for _, c := range []struct {
		alarm      *alarm.Kind
		kind, name string
		want       bool
	}{
		{alarm.GatewayDown, "gateway", "gateway-2", true},
		{alarm.GatewayDown, "gateway", "gateway-20", false},
		{alarm.GatewayDown, "machine", "gateway-2", false},
		{alarm.HostWithoutPath, "initiator", "iqn.2025-01.test:host", true},
		{alarm.VolumeDoubted, "volume", "dev", false},
	} {
		a := &metav1.Alarm{Id: c.alarm.ID, Objects: []*metav1.AlarmObject{{Kind: c.kind, Name: c.name}}}
		if got := o.isExpected(a); got != c.want {
			t.Errorf("isExpected(%v) = %t, want %t", a, got, c.want)
		}
	}
}
