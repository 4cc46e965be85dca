package metaserver_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// TestReservationsAreInForce: what a preemption took away is refused by all copysets when it is answered, also if one has no quorum
// for long and the metaserver ends meanwhile. Nor is any host told before that it is done.
func TestReservationsAreInForce(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const iqn, a, b = "iqn.2026-11.com.example:t", "iqn.2026-11.com.example:a", "iqn.2026-11.com.example:b"
		c := twoDisks(t)
		admin := c.Admin
		ctx := t.Context()
		v := must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 30}))(t)
		must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		must(admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: "*"}}))(t)
		must(admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: "v"}))(t)
		gw := c.addGateway()
		node := c.Client.Node()
		number := byte(0)
		request := func(initiator string, action reservation.Action, key, service uint64) *metav1.ReserveRequest {
			number++
			return &metav1.ReserveRequest{
				Gateway: gw.id, Volume: v.GetId(), Nexus: &metav1.Nexus{Initiator: initiator, Isid: make([]byte, 6), Port: 1},
				Action: uint32(action), Type: 5, Key: key, ServiceKey: service, Request: append(make([]byte, 15), number),
			}
		}
		answers := func(q *metav1.ReserveRequest, patience time.Duration, want codes.Code) {
			t.Helper()
			bounded, cancel := context.WithTimeout(ctx, patience)
			defer cancel()
			if r, err := node.Reserve(bounded, q); status.Code(err) != want || r.GetStatus() != 0 {
				t.Errorf("%v: answered %v, %v", reservation.Action(q.GetAction()), r.GetStatus(), err)
			}
		}
		reads := func(inForce bool, want codes.Code) {
			t.Helper()
			bounded, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
			defer cancel()
			_, err := node.ShowReservations(bounded, &metav1.ShowReservationsRequest{Volume: v.GetId(), Initiator: b, InForce: inForce})
			if status.Code(err) != want {
				t.Errorf("reading, in force %v: %v", inForce, err)
			}
		}
		answers(request(a, reservation.Register, 0, 1), time.Minute, codes.OK)
		answers(request(b, reservation.Register, 0, 2), time.Minute, codes.OK)
		answers(request(a, reservation.Reserve, 1, 0), time.Minute, codes.OK)

		c.silence(2)
		preempt := request(b, reservation.Preempt, 2, 1)
		answers(preempt, 2500*time.Millisecond, codes.DeadlineExceeded)
		answers(request(b, reservation.Reserve, 2, 0), 300*time.Millisecond, codes.DeadlineExceeded) // it has it already
		answers(request(a, reservation.NexusLost, 0, 0), time.Minute, codes.OK)
		reads(true, codes.DeadlineExceeded)
		reads(false, codes.OK)

		c.restart()
		answers(preempt, 300*time.Millisecond, codes.DeadlineExceeded)
		reads(true, codes.DeadlineExceeded)
		c.Heal()
		answers(preempt, time.Minute, codes.OK)
		reads(true, codes.OK)
	})
}

// TestCopysetsThatDoNotKnow: an administrator's call does not wait long for a copyset without a quorum, and names it. That copyset
// keeps no other one from being told of the next change.
func TestCopysetsThatDoNotKnow(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const iqn = "iqn.2026-11.com.example:t"
		c := twoDisks(t)
		ctx := t.Context()
		admin := c.Admin
		v := must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 30}))(t)
		must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		must(admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: "*"}}))(t)
		must(admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: "v"}))(t)
		const stuck, other = 2, 1
		c.silence(stuck)
		named := func(what string, list []uint64) {
			t.Helper()
			if len(list) != 1 || list[0] != stuck {
				t.Errorf("%s: copysets %v are named, want %d", what, list, stuck)
			}
		}
		began := time.Now()
		named("deny", must(admin.DenyInitiator(ctx, &metav1.DenyInitiatorRequest{Iqn: iqn, Initiator: "*"}))(t).GetPendingCopysets())
		named("unmap", must(admin.UnmapLUN(ctx, &metav1.UnmapLUNRequest{Iqn: iqn}))(t).GetPendingCopysets())
		if got := c.accessIn(v.GetId(), other); got != 3 {
			t.Errorf("after the second change, the other copyset enforces access generation %d", got)
		}
		named("delete", must(admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "v"}))(t).GetPendingCopysets())
		if took := time.Since(began); took > 9*time.Second {
			t.Errorf("three calls took %v", took)
		}
	})
}

// TestCopysetOfManyVolumes: volumes that wait for a copyset without a quorum, as many as are told at once and more, keep a preemption
// on another volume from being answered no longer than one question takes.
func TestCopysetOfManyVolumes(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const many, one, a, b = "iqn.2026-11.com.example:many", "iqn.2026-11.com.example:one", "iqn.2026-11.com.example:a", "iqn.2026-11.com.example:b"
		c := twoDisks(t)
		ctx := t.Context()
		now := c.Client
		admin := now.Admin()
		create := func(name string, size uint64) *metav1.Volume {
			return must(admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: name, Size: size}))(t)
		}
		for _, iqn := range []string{many, one} {
			must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
			must(admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: "*"}}))(t)
		}
		var stuck uint64
		for i := range uint32(20) {
			v := create(fmt.Sprint("v", i), 1<<30) // lies in all copysets
			stuck = v.GetRanges()[0].GetCopysets()[0]
			must(admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: many, Lun: i, Volume: v.GetName()}))(t)
		}
		free := create("free", 1<<20)
		for i := 0; free.GetRanges()[0].GetCopysets()[0] == stuck; i++ {
			free = create(fmt.Sprint("free", i), 1<<20)
		}
		must(admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: one, Volume: free.GetName()}))(t)
		gw := c.addGateway()
		number := byte(0)
		reserve := func(initiator string, action reservation.Action, key, service uint64) {
			t.Helper()
			number++
			bounded, cancel := context.WithTimeout(ctx, 20*time.Second)
			defer cancel()
			must(now.Node().Reserve(bounded, &metav1.ReserveRequest{
				Gateway: gw.id, Volume: free.GetId(), Nexus: &metav1.Nexus{Initiator: initiator, Isid: make([]byte, 6), Port: 1},
				Action: uint32(action), Type: 5, Key: key, ServiceKey: service, Request: append(make([]byte, 15), number),
			}))(t)
		}
		reserve(a, reservation.Register, 0, 1)
		reserve(b, reservation.Register, 0, 2)
		reserve(a, reservation.Reserve, 1, 0)
		c.silence(stuck)
		must(admin.DenyInitiator(ctx, &metav1.DenyInitiatorRequest{Iqn: many, Initiator: "*"}))(t)
		reserve(b, reservation.Preempt, 2, 1)
	})
}
