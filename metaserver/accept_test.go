package metaserver_test

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// TestFencedBeforeRestore restores records from before a host fenced off another one: no host gets the volume until an administrator accepts it.
// A volume that was deleted since comes back without data, and says so. One on which nothing has happened is served at once.
func TestFencedBeforeRestore(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := oneDisk(t)
		admin := c.Admin
		ctx := t.Context()
		const iqn, a, b = "iqn.2026-11.com.example:t", "iqn.2026-11.com.example:a", "iqn.2026-11.com.example:b"
		must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		for _, host := range []string{a, b} {
			must(admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: host}}))(t)
		}
		gw := c.addGateway().id
		ids := map[string]uint64{}
		reserve := func(volume, host string, action, key, service uint32) {
			t.Helper()
			r := must(c.Client.Node().Reserve(ctx, &metav1.ReserveRequest{
				Gateway: gw, Volume: ids[volume], Nexus: &metav1.Nexus{Initiator: host, Isid: make([]byte, 6), Port: 1},
				Action: action, Type: 5, Key: uint64(key), ServiceKey: uint64(service), Request: append(make([]byte, 12), volume[0], host[len(host)-1], byte(action), byte(key)),
			}))(t)
			if r.GetStatus() != 0 {
				t.Fatalf("%s, %s, action %d: status %d", volume, host, action, r.GetStatus())
			}
		}
		for i, name := range []string{"calm", "fenced", "gone"} {
			ids[name] = must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: name, Size: 1 << 20}))(t).GetId()
			if name != "gone" {
				must(admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: name, Lun: uint32(i)}))(t)
				reserve(name, a, 0, 0, 1) // both register, a reserves
				reserve(name, b, 0, 0, 2)
				reserve(name, a, 1, 1, 0)
			}
		}
		before := recordsOf(t)
		reserve("fenced", b, 5, 2, 1) // b preempts a
		later := c.CreateVolume("later", 1<<20)
		c.write("later", 16<<10)
		must(admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "gone", Now: true}))(t)
		eventually(t, "the volume is gone", func() bool {
			return len(must(admin.ListVolumes(ctx, &metav1.ListVolumesRequest{}))(t).GetVolumes()) == 3
		})
		fenced := must(admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: "fenced"}))(t)
		c.meta.Stop()
		setBack(t, before)
		c.start()
		state := func(name string) metav1.VolumeState {
			t.Helper()
			return must(admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: name}))(t).GetState()
		}
		// Chunkservers may not have heard of the last records. A gateway is refused by the copysets, and tells why.
		refused := &metav1.Refused{Volume: ids["fenced"], AccessGeneration: c.enforced(fenced)}
		eventually(t, "the metaserver settles", func() bool {
			beat := &metav1.GatewayHeartbeatRequest{Level: known, Id: gw, Refused: []*metav1.Refused{refused}}
			_, err := c.Client.Node().GatewayHeartbeat(ctx, beat)
			return err == nil && state("fenced") == metav1.VolumeState_VOLUME_STATE_DOUBTED
		})
		if s := []metav1.VolumeState{state("calm"), state("fenced"), state("gone")}; s[0] != metav1.VolumeState_VOLUME_STATE_ACTIVE ||
			s[1] != metav1.VolumeState_VOLUME_STATE_DOUBTED || s[2] != metav1.VolumeState_VOLUME_STATE_DOUBTED {
			t.Errorf("the volumes are %v", s)
		}
		eventually(t, "the status tells what to do", func() bool {
			problems := strings.Join(must(admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{}))(t).GetProblems(), "\n")
			return strings.Contains(problems, "Hosts cannot access volume fenced") && strings.Contains(problems, "ashlar volume accept fenced") &&
				strings.Contains(problems, "Volume gone was deleted")
		})
		eventually(t, "the volume without a record is back", func() bool {
			v, _ := admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: "later"})
			return v.GetId() == later.GetId()
		})
		eventually(t, "the volume has been compared with its copysets", func() bool {
			return !must(admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: "fenced"}))(t).GetReconciling()
		})
		attach := &metav1.AttachRequest{Gateway: gw, Volume: ids["fenced"], Initiator: a}
		_, err := c.Client.Node().Attach(ctx, attach)
		wantCode(t, err, codes.FailedPrecondition, "ashlar volume accept")
		_, err = admin.AcceptVolume(ctx, &metav1.AcceptVolumeRequest{Name: "gone"})
		wantCode(t, err, codes.FailedPrecondition, "its data is gone")
		for range 2 {
			if s := must(admin.AcceptVolume(ctx, &metav1.AcceptVolumeRequest{Name: "fenced"}))(t).GetState(); s != metav1.VolumeState_VOLUME_STATE_ACTIVE {
				t.Errorf("accepted, and in state %v", s)
			}
		}
		must(c.Client.Node().Attach(ctx, attach))(t)
	})
}
