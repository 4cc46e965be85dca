package csicmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// interruptedCall is a call whose preparations are done. check verifies the outcome, and deletes what the case has created.
type interruptedCall struct {
	call  func(context.Context) error
	check func()
}

// calling returns a call whose check gets the reply.
func calling[Q, A any](call func(context.Context, Q, ...grpc.CallOption) (A, error), q Q, check func(A)) interruptedCall {
	var reply A
	return interruptedCall{func(ctx context.Context) (err error) {
		reply, err = call(ctx, q)
		return err
	}, func() { check(reply) }}
}

// expect fails the test unless a condition about a value holds.
func (r *rig) expect(holds bool, value any) {
	r.t.Helper()
	if !holds {
		r.t.Fatalf("unexpected: %v", value)
	}
}

// controllerCases prepare each call that reaches the cluster.
type controllerCases map[string]func() interruptedCall

func (r *rig) createCases() controllerCases {
	created := func(q *csi.CreateVolumeRequest, content []byte, others ...string) interruptedCall {
		return calling(r.CreateVolume, q, func(reply *csi.CreateVolumeResponse) {
			id := reply.GetVolume().GetVolumeId()
			v := r.show(id)
			r.expect(v.GetLimit().GetIops() == 500 && v.GetLabels()["csi.ashlar.dev/creating"] == "", v)
			r.expect(reply.GetVolume().GetCapacityBytes() == 2*mib, reply)
			r.holds(append(others, id)...)
			r.reads(id, 2*mib, content)
			r.remove(append(others, id)...)
		})
	}
	return controllerCases{
		"CreateVolume": func() interruptedCall { return created(r.claim(2*mib, "", "iops", "500"), nil) },
		"CreateVolume-clone": func() interruptedCall {
			source, content := r.written()
			return created(r.claim(2*mib, source, "iops", "500"), content, source)
		},
		"CreateVolume-restore": func() interruptedCall {
			source, content := r.written()
			snapshot := r.take(source)
			return created(r.claim(2*mib, snapshot, "iops", "500"), content, source, snapshot)
		},
		"CreateVolume-refused": func() interruptedCall { // the clone exists when its limit is refused
			source := r.create(mib, "")
			q := r.claim(2*mib, source, "iops", "1")
			return interruptedCall{func(ctx context.Context) error {
				_, err := r.CreateVolume(ctx, q)
				if strings.Contains(fmt.Sprint(err), "InvalidArgument desc = a limit of 1 IOPS") {
					return nil
				}
				return cmp.Or(err, errors.New("the limit was accepted"))
			}, func() {
				r.holds(source)
				r.remove(source)
			}}
		},
	}
}

func (r *rig) volumeCases() controllerCases {
	const alone = csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER
	node := r.node("worker-1")
	return controllerCases{
		"DeleteVolume": func() interruptedCall {
			return calling(r.DeleteVolume, &csi.DeleteVolumeRequest{VolumeId: r.create(mib, "")}, func(*csi.DeleteVolumeResponse) {})
		},
		"DeleteVolume-snapshot": func() interruptedCall {
			id := r.create(mib, "")
			snapshot := r.take(id)
			return calling(r.DeleteVolume, &csi.DeleteVolumeRequest{VolumeId: id}, func(*csi.DeleteVolumeResponse) {
				r.expect(r.show(id).GetName() == claimPrefix+"deleted-"+id, id)
				r.holds(id, snapshot)
				r.remove(snapshot)
			})
		},
		"ControllerPublishVolume": func() interruptedCall {
			id := r.create(mib, "")
			return calling(r.ControllerPublishVolume, node.request(id, alone), func(reply *csi.ControllerPublishVolumeResponse) {
				r.await("the node logs in", r.open(node, id, reply))
				r.expect(len(r.show(id).GetBindings()) == 1, id)
				result(r, r.ControllerUnpublishVolume, &csi.ControllerUnpublishVolumeRequest{VolumeId: id, NodeId: node.id})
				r.remove(id)
			})
		},
		"ControllerUnpublishVolume": func() interruptedCall {
			id := r.create(mib, "")
			logsIn := r.open(node, id, result(r, r.ControllerPublishVolume, node.request(id, alone)))
			r.await("the node logs in", logsIn)
			q := &csi.ControllerUnpublishVolumeRequest{VolumeId: id, NodeId: node.id}
			return calling(r.ControllerUnpublishVolume, q, func(*csi.ControllerUnpublishVolumeResponse) {
				r.expect(!logsIn() && len(r.show(id).GetBindings()) == 0, id)
				r.remove(id)
			})
		},
		"ControllerExpandVolume": func() interruptedCall {
			id, content := r.written()
			q := &csi.ControllerExpandVolumeRequest{VolumeId: id, CapacityRange: &csi.CapacityRange{RequiredBytes: 2 * mib}}
			return calling(r.ControllerExpandVolume, q, func(reply *csi.ControllerExpandVolumeResponse) {
				r.expect(reply.GetCapacityBytes() == 2*mib && reply.GetNodeExpansionRequired(), reply)
				r.reads(id, 2*mib, content)
				r.remove(id)
			})
		},
		"ControllerModifyVolume": func() interruptedCall {
			id := r.create(mib, "")
			q := &csi.ControllerModifyVolumeRequest{VolumeId: id, MutableParameters: map[string]string{"weight": "300"}}
			return calling(r.ControllerModifyVolume, q, func(*csi.ControllerModifyVolumeResponse) {
				r.expect(r.show(id).GetLimit().GetWeight() == 300, id)
				r.remove(id)
			})
		},
	}
}

// group takes a group snapshot of two new volumes.
func (r *rig) group() (id string, volumes, snapshots []string) {
	volumes = []string{r.create(mib, ""), r.create(mib, "")}
	g := result(r, r.CreateVolumeGroupSnapshot, &csi.CreateVolumeGroupSnapshotRequest{Name: r.newName("group"), SourceVolumeIds: volumes})
	return g.GetGroupSnapshot().GetGroupSnapshotId(), volumes, memberIDs(g.GetGroupSnapshot())
}

func memberIDs(g *csi.VolumeGroupSnapshot) (ids []string) {
	for _, s := range g.GetSnapshots() {
		ids = append(ids, s.GetSnapshotId())
	}
	return ids
}

func (r *rig) removeGroup(id string, volumes []string) {
	result(r, r.DeleteVolumeGroupSnapshot, &csi.DeleteVolumeGroupSnapshotRequest{GroupSnapshotId: id})
	r.remove(volumes...)
}

func (r *rig) snapshotCases() controllerCases {
	return controllerCases{
		"CreateSnapshot": func() interruptedCall {
			id, content := r.written()
			return calling(r.CreateSnapshot, &csi.CreateSnapshotRequest{Name: "s", SourceVolumeId: id}, func(reply *csi.CreateSnapshotResponse) {
				snapshot := reply.GetSnapshot().GetSnapshotId()
				r.expect(reply.GetSnapshot().GetReadyToUse(), reply)
				r.holds(id, snapshot)
				restored := r.create(mib, snapshot)
				r.reads(restored, mib, content)
				r.remove(snapshot, id, restored)
			})
		},
		"DeleteSnapshot": func() interruptedCall { // the last one of a deleted claim
			id := r.create(mib, "")
			snapshot := r.take(id)
			r.remove(id)
			return calling(r.DeleteSnapshot, &csi.DeleteSnapshotRequest{SnapshotId: snapshot}, func(*csi.DeleteSnapshotResponse) {})
		},
		"CreateVolumeGroupSnapshot": func() interruptedCall {
			volumes := []string{r.create(mib, ""), r.create(mib, "")}
			q := &csi.CreateVolumeGroupSnapshotRequest{Name: "g", SourceVolumeIds: volumes}
			return calling(r.CreateVolumeGroupSnapshot, q, func(reply *csi.CreateVolumeGroupSnapshotResponse) {
				g := reply.GetGroupSnapshot()
				r.expect(g.GetReadyToUse() && len(g.GetSnapshots()) == 2, g)
				r.holds(slices.Concat(volumes, memberIDs(g))...)
				r.removeGroup(g.GetGroupSnapshotId(), volumes)
			})
		},
		"GetVolumeGroupSnapshot": func() interruptedCall {
			id, volumes, snapshots := r.group()
			q := &csi.GetVolumeGroupSnapshotRequest{GroupSnapshotId: id, SnapshotIds: snapshots}
			return calling(r.GetVolumeGroupSnapshot, q, func(reply *csi.GetVolumeGroupSnapshotResponse) {
				r.expect(len(reply.GetGroupSnapshot().GetSnapshots()) == 2, reply)
				r.removeGroup(id, volumes)
			})
		},
		"DeleteVolumeGroupSnapshot": func() interruptedCall {
			id, volumes, snapshots := r.group()
			r.remove(volumes...)
			q := &csi.DeleteVolumeGroupSnapshotRequest{GroupSnapshotId: id, SnapshotIds: snapshots}
			return calling(r.DeleteVolumeGroupSnapshot, q, func(*csi.DeleteVolumeGroupSnapshotResponse) {})
		},
		"GetMetadataAllocated": func() interruptedCall { return r.streaming(false, "8+16 64+4") },
		"GetMetadataDelta":     func() interruptedCall { return r.streaming(true, "64+4") },
	}
}

func (r *rig) streaming(delta bool, want string) interruptedCall {
	id, content := r.written()
	first := r.take(id)
	from := ""
	got := ""
	r.use(id, content, func(v *attached) { v.write(65536, 4096) })
	second := r.take(id)
	if delta {
		from = first
	}
	return interruptedCall{func(ctx context.Context) (err error) {
		got, _, err = r.changes(ctx, from, second, 0)
		return err
	}, func() {
		r.expect(got == want, got)
		r.remove(id, first, second)
	}}
}

// reading prepares a volume and a snapshot for a call that changes nothing.
func reading[Q, A any](
	r *rig, call func(context.Context, Q, ...grpc.CallOption) (A, error), request func(volume, snapshot string) Q, good func(A) bool,
) func() interruptedCall {
	return func() interruptedCall {
		volume := r.create(mib, "")
		snapshot := r.take(volume)
		return calling(call, request(volume, snapshot), func(reply A) {
			r.expect(good(reply), reply)
			r.remove(snapshot, volume)
		})
	}
}

func (r *rig) readCases() controllerCases {
	return controllerCases{
		"ListVolumes": reading(r, r.ListVolumes,
			func(_, _ string) *csi.ListVolumesRequest { return &csi.ListVolumesRequest{} },
			func(a *csi.ListVolumesResponse) bool { return len(a.GetEntries()) == 1 }),
		"ListSnapshots": reading(r, r.ListSnapshots,
			func(_, _ string) *csi.ListSnapshotsRequest { return &csi.ListSnapshotsRequest{} },
			func(a *csi.ListSnapshotsResponse) bool { return len(a.GetEntries()) == 1 }),
		"GetSnapshot": reading(r, r.GetSnapshot,
			func(_, id string) *csi.GetSnapshotRequest { return &csi.GetSnapshotRequest{SnapshotId: id} },
			func(a *csi.GetSnapshotResponse) bool { return a.GetSnapshot().GetReadyToUse() }),
		"GetCapacity": reading(r, r.GetCapacity,
			func(_, _ string) *csi.GetCapacityRequest { return &csi.GetCapacityRequest{} },
			func(a *csi.GetCapacityResponse) bool { return a.GetAvailableCapacity() > 0 }),
		"ControllerGetVolume": reading(r, r.ControllerGetVolume,
			func(id, _ string) *csi.ControllerGetVolumeRequest {
				return &csi.ControllerGetVolumeRequest{VolumeId: id}
			},
			func(a *csi.ControllerGetVolumeResponse) bool { return a.GetVolume().GetCapacityBytes() == mib }),
		"ValidateVolumeCapabilities": reading(r, r.ValidateVolumeCapabilities,
			func(id, _ string) *csi.ValidateVolumeCapabilitiesRequest {
				return &csi.ValidateVolumeCapabilitiesRequest{VolumeId: id, VolumeCapabilities: r.claim(0, "").GetVolumeCapabilities()}
			},
			func(a *csi.ValidateVolumeCapabilitiesResponse) bool { return a.GetConfirmed() != nil }),
		"ControllerGetVolumeHealth": reading(r, r.ControllerGetVolumeHealth,
			func(id, _ string) *csi.ControllerGetVolumeHealthRequest {
				return &csi.ControllerGetVolumeHealthRequest{VolumeId: id}
			},
			func(a *csi.ControllerGetVolumeHealthResponse) bool {
				return a.GetVolumeHealth() != nil && len(a.GetVolumeHealth().GetHealthStatuses()) == 0
			}),
		"ControllerListVolumeHealth": reading(r, r.ControllerListVolumeHealth,
			func(_, _ string) *csi.ControllerListVolumeHealthRequest {
				return &csi.ControllerListVolumeHealthRequest{}
			},
			func(a *csi.ControllerListVolumeHealthResponse) bool { return len(a.GetEntries()) == 0 }),
	}
}

// TestInterrupted kills a process at each API request of each call. The retry must succeed and leave nothing behind.
//
//   - driver: after the request has taken effect, before its response
//   - gateway: before the request; it stays down until the call has succeeded
//   - metaserver: after the request has taken effect, and the response is lost
//   - metaserver-during: at a random moment of a request that changes something
func TestInterrupted(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	for _, victim := range []string{"driver", "gateway", "metaserver", "metaserver-during"} {
		t.Run(victim, func(t *testing.T) {
			cfg := smallCluster()
			if victim != "driver" {
				long(t)
				cfg.Metaservers = 2
				cfg.Gateways = 2
			}
			testRig(t, cfg, "", func(r *rig) { r.interruptCalls(victim) })
		})
	}
}

// interruptCalls goes through all calls. With -short, it takes the two with the most changes.
func (r *rig) interruptCalls(victim string) {
	cases := r.createCases()
	for _, more := range []controllerCases{r.volumeCases(), r.snapshotCases(), r.readCases()} {
		maps.Copy(cases, more)
	}
	names := slices.Sorted(maps.Keys(cases))
	if testing.Short() {
		names = []string{"CreateVolume-clone", "DeleteVolume-snapshot"}
	}
	for _, name := range names {
		r.t.Log(name)
		hits := 0
		for r.interrupt(victim, hits+1, cases[name]()) {
			r.holds()
			hits++
		}
		r.holds()
		if hits == 0 && victim != "metaserver-during" {
			r.t.Errorf("%s made no request", name)
		}
	}
}

// daemonOf returns the daemon to kill. It waits until the cluster has recovered from the last kill of a metaserver, because
// the calls about health and capacity make more requests until then.
func (r *rig) daemonOf(victim string) *testcluster.Daemon {
	if !strings.HasPrefix(victim, "metaserver") {
		return r.cluster.Gateways[0].Daemon
	}
	r.await("the chunkservers have reported", func() bool {
		return len(result(r, r.cluster.Admin.ShowPool, &metav1.ShowPoolRequest{Name: "default"}).GetWarnings()) == 0
	})
	return r.cluster.Active().Daemon
}

// interrupt makes a call, and kills victim at its request number n. It returns false if the call has fewer.
func (r *rig) interrupt(victim string, n int, c interruptedCall) bool {
	daemon := r.daemonOf(victim)
	var count atomic.Int64
	reached := make(chan string)
	proceed := make(chan struct{})
	forwarded := make(chan struct{})
	killed := make(chan struct{})
	kill := sync.OnceFunc(func() { close(killed) })
	defer kill()
	r.proxy.trap.Store(new(func(method string, forward func()) bool {
		reads := strings.HasPrefix(method, "Show") || strings.HasPrefix(method, "List") || strings.HasPrefix(method, "Diff")
		if victim == "metaserver-during" && reads || count.Add(1) != int64(n) {
			forward()
			return false
		}
		reached <- method
		<-proceed
		forward()
		close(forwarded)
		<-killed
		return victim == "metaserver"
	}))
	defer r.proxy.trap.Store(nil)
	done := make(chan error, 1)
	go func() { done <- r.retry(c.call) }()
	var method string
	select {
	case err := <-done:
		must(r.t, err)
		r.proxy.trap.Store(nil)
		c.check()
		return false
	case method = <-reached:
	}
	switch victim {
	case "driver":
		close(proceed)
		<-forwarded
		r.kill()
		kill()
		r.start()
	case "gateway":
		daemon.Kill()
		kill()
		close(proceed)
	default:
		close(proceed)
		if victim == "metaserver" {
			<-forwarded
			daemon.Kill()
		} else {
			cutOffSoon(daemon, forwarded)
			daemon.Kill()
		}
		daemon.Start()
		kill()
	}
	if err := <-done; err != nil {
		r.t.Fatalf("%s killed at request %d, %s: %v", victim, n, method, err)
	}
	if victim == "gateway" {
		daemon.Start()
		daemon.AwaitReady()
	}
	c.check()
	return true
}

// cutOffSoon closes a daemon's connections at a random moment of a request. Most requests take no virtual time, so it
// counts turns of the scheduler.
func cutOffSoon(daemon *testcluster.Daemon, forwarded <-chan struct{}) {
	defer daemon.Node.Kill()
	for range 1 << rand.N(10) {
		select {
		case <-forwarded:
			return
		default:
			runtime.Gosched()
		}
	}
}
