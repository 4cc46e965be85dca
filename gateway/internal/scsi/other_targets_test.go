package scsi

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// oneOther has one logical unit.
type oneOther struct{ unit OtherUnit }

func (o *oneOther) Find(byte, []byte) *OtherUnit { return &o.unit }

// elsewhere moves the second logical unit to another target, and returns a copy to it that has arrived.
func (r *copyRig) elsewhere() *Command {
	r.remap(false)
	r.nexus = r.login(0)
	r.changeOthers()
	r.mem.allocated[0] = true
	list := r.list(3, blocksSegment(0, 1, 8, 0, 0))
	c := &Command{CDB: fromHex(r.t, cdbCopyOut(0, 0, len(list))), DataOut: list}
	r.nexus.Arrive(c)
	return c
}

// changeOthers gives the nexus new exports.
func (r *copyRig) changeOthers() {
	others := &oneOther{OtherUnit{Unit: r.other, Content: r.other.Content(), Backend: r.otherMem, Present: func() bool { return true }}}
	r.nexus.config.OtherTargets = func() OtherTargets { return others }
}

// TestCopyToOtherTargetIsFenced: whatever ends the copy fences its destination, although that has no session here.
func TestCopyToOtherTargetIsFenced(t *testing.T) {
	for _, event := range []string{"abort", "reset", "reset through another gateway"} {
		synctest.Test(t, func(t *testing.T) {
			r := newCopyRig(t, 512, 512)
			state := &reservation.State{}
			r.other.SetReservations(&backend.Reservations{Access: 1, State: state})
			c := r.elsewhere()
			r.stall()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			go func() { _ = r.nexus.Execute(ctx, c) }()
			synctest.Wait()
			switch event {
			case "abort":
				cancel()
				c.FenceElsewhere(func() {})
			case "reset":
				r.other.Reset(nil, sense.AttentionDeviceReset, func() {})
			default:
				state = &reservation.State{Version: 1, Events: []reservation.Event{
					{Version: 1, Attention: reservation.UnitWasReset, Everybody: true, Except: 2},
				}}
				r.other.SetReservations(&backend.Reservations{Access: 2, State: state})
			}
			synctest.Wait()
			if n := r.otherMem.fences.Load(); n != 1 || r.other.Copies.Running() != 0 || len(r.otherMem.calls) != 0 {
				t.Errorf("%s: %d fences, %d copies, calls %v", event, n, r.other.Copies.Running(), r.otherMem.calls)
			}
		})
	}
}

// TestCopyToOtherTargetThatWaited: a copy does not outlive a rollback of its destination, also across a handover.
func TestCopyToOtherTargetThatWaited(t *testing.T) {
	for _, rollback := range []bool{false, true} {
		for _, handover := range []bool{false, true} {
			r := newCopyRig(t, 512, 512)
			c := r.elsewhere()
			if rollback {
				r.other.SetContent(lu.Content{Rollbacks: 1}, copyBlocks*512)
				r.changeOthers()
			}
			if handover {
				state := r.nexus.ArrivalState(c)
				r.changeOthers()
				r.nexus.RestoreArrival(c, state)
			}
			if err := r.nexus.Execute(t.Context(), c); err != nil {
				t.Fatal(err)
			}
			if wrote := len(r.otherMem.calls) > 0; wrote == rollback || wrote != (c.Sense() == nil) {
				t.Errorf("rollback %v, handover %v: wrote %v, sense %v", rollback, handover, wrote, c.SenseCode())
			}
		}
	}
}
