package metaserver_test

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// TestSanitizeOfPreviousRelease: a SANITIZE that the previous release has left running fails, its gateway can neither finish it nor begin
// another, and the volume is released on request once no such gateway is left.
func TestSanitizeOfPreviousRelease(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const iqn, host = "iqn.2026-11.com.example:t", "iqn.2026-11.com.example:a"
		c := oneDisk(t, beforeUpgrade(t))
		ctx := t.Context()
		v := must(c.Admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 30}))(t)
		must(c.Admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		must(c.Admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: host}}))(t)
		must(c.Admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: "v"}))(t)
		g := c.addGateway()
		reserve := func(action, name byte) *metav1.ReserveReply {
			return must(c.Client.Node().Reserve(ctx, &metav1.ReserveRequest{
				Gateway: g.id, Volume: v.GetId(), Action: uint32(action), Request: append(make([]byte, 15), name), ServiceKey: 7,
				Nexus: &metav1.Nexus{Initiator: host, Isid: make([]byte, 6), Port: 1},
			}))(t)
		}
		before := reserve(byte(reservation.Register), 1).GetReservations()

		c.meta.Stop()
		key := fmt.Sprintf("%sreservation/%016x", prefix, v.GetId())
		format := must(etcdClient(t).Get(ctx, key))(t).Kvs[0].Value[:1]
		must(etcdClient(t).Put(ctx, key, fmt.Sprintf(`%s{"volume":%d,"state":{"version":5,"generation":0,"sanitize":{"id":2,"passes":3,`+
			`"pattern":"qg==","size":1073741824,"done":4096,"claim":1,"port":1,"beat":3}}}`, format, v.GetId())))(t)
		c.start()

		for action := byte(0x45); action <= 0x48; action++ { // begin, exit, report, claim
			r := reserve(action, action)
			now := r.GetReservations()
			if r.GetStatus() != uint32(reservation.Conflict) || !now.GetSanitize().GetFailed() || now.GetVersion() != 6 ||
				now.GetAccessGeneration() != before.GetAccessGeneration()+1 {
				t.Errorf("action %#x: %v", action, r)
			}
		}
		c.restart()
		if r := g.exports().GetReservations(); len(r) != 1 || r[0].GetVersion() != 6 || r[0].GetSanitize().GetSize() != 1<<30 {
			t.Errorf("after another term: %v", r)
		}

		time.Sleep(time.Minute) // until the metaserver has heard from all daemons
		accept := &metav1.AcceptVolumeRequest{Name: "v"}
		_, err := c.Admin.AcceptVolume(ctx, accept)
		wantCode(t, err, codes.FailedPrecondition, "first run ashlar cluster upgrade finish")
		must(c.Admin.FinishUpgrade(ctx, &metav1.FinishUpgradeRequest{}))(t)
		if z := must(c.Admin.AcceptVolume(ctx, accept))(t).GetSanitize(); z != nil {
			t.Errorf("accepted, but %v", z)
		}
		if r := g.exports().GetReservations(); len(r) != 1 || r[0].GetSanitize() != nil {
			t.Errorf("accepted, but %v", r)
		}
	})
}
