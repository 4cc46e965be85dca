package metaserver_test

import (
	"encoding/binary"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// TestReservations reserves a volume, has it preempted, repeats the call, and finds all of it with the next metaserver.
func TestReservations(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const iqn, a, b = "iqn.2026-11.com.example:t", "iqn.2026-11.com.example:a", "iqn.2026-11.com.example:b"
		c := oneDisk(t)
		admin := c.Admin
		ctx := t.Context()
		v := must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 30}))(t)
		must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		for _, i := range []string{a, b} {
			must(admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: i}}))(t)
		}
		must(admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: "v"}))(t)
		gw := c.addGateway()
		port := c.status().GetGateways()[0].GetRelativePort()
		number := byte(0)
		request := func(initiator string, action, typ uint32, key, service uint64) *metav1.ReserveRequest {
			number++
			return &metav1.ReserveRequest{
				Gateway: gw.id, Volume: v.GetId(), Nexus: &metav1.Nexus{Initiator: initiator, Isid: make([]byte, 6), Port: port},
				Action: action, Type: typ, Key: key, ServiceKey: service, Request: append(make([]byte, 15), number),
			}
		}
		node := c.Client.Node()
		do := func(q *metav1.ReserveRequest, status uint32) *metav1.VolumeReservations {
			t.Helper()
			r := must(node.Reserve(ctx, q))(t)
			if r.GetStatus() != status {
				t.Fatalf("%v: status %d, want %d", q, r.GetStatus(), status)
			}
			return r.GetReservations()
		}
		before := do(request(a, 0, 0, 0, 1), 0)
		do(request(b, 0, 0, 0, 2), 0)
		if c.enforced(v) > v.GetAccessGeneration() {
			t.Error("registering took access away")
		}
		held := do(request(a, 1, 5, 1, 0), 0)
		if held.GetAccessGeneration() != before.GetAccessGeneration()+1 || c.enforced(v) != held.GetAccessGeneration() {
			t.Errorf("reserving left the access generation at %d, and the copysets at %d", held.GetAccessGeneration(), c.enforced(v))
		}
		do(request(b, 1, 5, 2, 0), 1)
		preempt := request(b, 5, 5, 2, 1)
		now := do(preempt, 0)
		if again := do(preempt, 0); !proto.Equal(now, again) {
			t.Errorf("repeated: %v, was %v", again, now)
		}
		if rights := now.GetRightsGeneration(); rights != before.GetAccessGeneration() {
			t.Errorf("the mappings have changed with access generation %d", rights)
		}
		if len(now.GetRegistrations()) != 1 || now.GetHolder().GetInitiator() != b || now.GetAccessGeneration() != held.GetAccessGeneration()+1 {
			t.Errorf("preempted: %v", now)
		}
		eventually(t, "the gateway has the reservations", func() bool {
			r := gw.exports().GetReservations()
			return len(r) == 1 && proto.Equal(r[0], now)
		})
		wrong := request(b, 0, 0, 2, 3)
		wrong.Nexus.Isid = []byte{1}
		_, err := node.Reserve(ctx, wrong)
		wantCode(t, err, codes.InvalidArgument, "ISID")
		_, err = node.Reserve(ctx, request("iqn.2026-11.com.example:c", 0, 0, 0, 3))
		wantCode(t, err, codes.FailedPrecondition, "not allowed in any target")

		_, err = node.ShowReservations(ctx, &metav1.ShowReservationsRequest{Volume: v.GetId(), Initiator: "iqn.2026-11.com.example:c"})
		wantCode(t, err, codes.FailedPrecondition, "not allowed in any target")

		must(admin.UnmapLUN(ctx, &metav1.UnmapLUNRequest{Iqn: iqn}))(t)
		must(admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: "v"}))(t)
		remapped := must(node.ShowReservations(ctx, &metav1.ShowReservationsRequest{Volume: v.GetId(), Initiator: a}))(t)
		if remapped.GetAccessGeneration() != now.GetAccessGeneration()+1 || remapped.GetRightsGeneration() != remapped.GetAccessGeneration() {
			t.Errorf("mapped anew: %v", remapped)
		}
		now.AccessGeneration++
		c.restart()
		now.RightsGeneration = now.GetAccessGeneration() // why it rose is not on record
		kept := must(node.ShowReservations(ctx, &metav1.ShowReservationsRequest{Volume: v.GetId(), Initiator: a}))(t)
		if !proto.Equal(kept, now) {
			t.Errorf("the next metaserver has %v, not %v", kept, now)
		}
		if again := do(preempt, 0); !proto.Equal(now, again) {
			t.Errorf("repeated after failover: %v", again)
		}
	})
}

// TestRepeatedAmongMany: a preemption whose answer was lost is answered GOOD when it is repeated, however many other hosts have
// registered since.
func TestRepeatedAmongMany(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const iqn, host = "iqn.2026-11.com.example:t", "iqn.2026-11.com.example:a"
		c := oneDisk(t)
		admin := c.Admin
		ctx := t.Context()
		v := must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 20}))(t)
		must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		must(admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: host}}))(t)
		must(admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: "v"}))(t)
		gw := c.addGateway()
		number := byte(0)
		do := func(isid byte, action reservation.Action, key, service uint64) *metav1.ReserveRequest {
			t.Helper()
			number++
			q := &metav1.ReserveRequest{
				Gateway: gw.id, Volume: v.GetId(), Nexus: &metav1.Nexus{Initiator: host, Isid: []byte{isid, 0, 0, 0, 0, 0}, Port: 1},
				Action: uint32(action), Key: key, ServiceKey: service, Request: append(make([]byte, 15), number),
			}
			if r := must(c.Client.Node().Reserve(ctx, q))(t); r.GetStatus() != 0 {
				t.Fatalf("%v: status %d", q, r.GetStatus())
			}
			return q
		}
		do(1, reservation.Register, 0, 1)
		do(2, reservation.Register, 0, 2)
		preempt := do(2, reservation.Preempt, 2, 1)
		for i := range byte(64) {
			do(10+i, reservation.Register, 0, 100)
		}
		if r := must(c.Client.Node().Reserve(ctx, preempt))(t); r.GetStatus() != 0 || len(r.GetReservations().GetRegistrations()) != 65 {
			t.Errorf("the repetition is answered %d, with %d registrations", r.GetStatus(), len(r.GetReservations().GetRegistrations()))
		}
	})
}

// TestWithdrawnInTime: when the withdrawal of a request was answered, the request has taken effect or never will, in whatever order
// the two come.
func TestWithdrawnInTime(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const iqn, host = "iqn.2026-11.com.example:t", "iqn.2026-11.com.example:a"
		c := oneDisk(t)
		admin := c.Admin
		ctx := t.Context()
		v := must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 20}))(t)
		must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		must(admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: host}}))(t)
		must(admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: "v"}))(t)
		gw := c.addGateway()
		node := c.Client.Node()
		keyIs := func() uint64 {
			t.Helper()
			now := must(node.ShowReservations(ctx, &metav1.ShowReservationsRequest{Volume: v.GetId(), Initiator: host}))(t)
			if len(now.GetRegistrations()) == 0 {
				return 0
			}
			return now.GetRegistrations()[0].GetKey()
		}
		made, withdrawn := 0, 0
		for n := uint64(1); n <= 100; n++ {
			change := &metav1.ReserveRequest{
				Gateway: gw.id, Volume: v.GetId(), Nexus: &metav1.Nexus{Initiator: host, Isid: make([]byte, 6), Port: 1},
				Action: uint32(reservation.RegisterAndIgnore), ServiceKey: n, Request: binary.BigEndian.AppendUint64(make([]byte, 8), n),
			}
			withdrawal := proto.CloneOf(change)
			withdrawal.Action = uint32(reservation.Withdraw)
			withdrawal.ServiceKey = 0
			answered := make(chan error, 1)
			began := make(chan struct{})
			go func() {
				close(began)
				_, err := node.Reserve(ctx, change)
				answered <- err
			}()
			if n%2 == 0 {
				<-began
			}
			must(node.Reserve(ctx, withdrawal))(t)
			then := keyIs()
			if err := <-answered; err != nil {
				t.Fatal(err)
			}
			must(node.Reserve(ctx, change))(t) // a repetition that was on its way for longer
			if now := keyIs(); now != then {
				t.Fatalf("request %d: the key was %d when its withdrawal was answered, and is %d", n, then, now)
			}
			if then == n {
				made++
			} else {
				withdrawn++
			}
		}
		t.Logf("%d requests were carried out, %d were withdrawn before", made, withdrawn)
	})
}

// recordBefore is the reservations of volume 1 as commit 8d75519 has stored them: host a has preempted b, which has registered anew.
const recordBefore = "\x01" + `{"volume":1,"state":{"version":5,"generation":4,"registrations":[` +
	`{"initiator":"iqn.2026-11.com.example:a","isid":[0,2,61,0,0,1],"port":1,"key":1},` +
	`{"initiator":"iqn.2026-11.com.example:b","isid":[0,2,61,0,0,1],"port":1,"key":2}],` +
	`"type":1,"holder":{"initiator":"iqn.2026-11.com.example:a","isid":[0,2,61,0,0,1],"port":1},` +
	`"events":[{"version":4,"attention":3,"nexuses":[{"initiator":"iqn.2026-11.com.example:b","isid":[0,2,61,0,0,1],"port":1}]}]},` +
	`"answered":["00000000000000000000000000000001","00000000000000000000000000000002","00000000000000000000000000000003",` +
	`"00000000000000000000000000000004","00000000000000000000000000000005"]}`
