package volume

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

func TestAttachPlan(t *testing.T) {
	const id = layout.InitiatorID(7)
	number := layout.Early(3)
	own := layout.Epoch(0).Next(0)
	other := own.Next(own)
	paused := time.Unix(100, 0)
	for _, c := range []struct {
		name        string
		epoch, seen layout.Epoch
		tenancy     tenancy
		overtaken   bool
		exchanges   int

		// had is sent to the metaserver. derived is the epoch without a response, or 0 if the handle needs one.
		had, doubted, derived layout.Epoch
		notBefore             time.Time
		survivesRevocation    bool
	}{
		{name: "first epoch"},
		{name: "first epoch with a number", epoch: number, derived: number},
		{name: "in doubt", epoch: own, seen: own, tenancy: 1, had: own, doubted: own, derived: own, survivesRevocation: true},
		{
			name: "in doubt with a compare and write", epoch: own, seen: own, tenancy: 1, exchanges: 1,
			doubted: own, derived: own.Above(own), survivesRevocation: true,
		},
		{name: "overtaken", epoch: own, seen: other, tenancy: 1, overtaken: true, derived: own.Above(other), notBefore: paused},
		{
			name: "overtaken with a compare and write", epoch: own, seen: other, tenancy: 2, overtaken: true, exchanges: 1,
			derived: own.Above(other), notBefore: paused,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := &Handle{volume: 5, initiator: "iqn.h"}
			h.mu.id, h.mu.fence.Epoch, h.mu.seen = id, c.epoch, c.seen
			h.mu.tenancy, h.mu.overtaken, h.mu.doubts = c.tenancy, c.overtaken, 4
			h.mu.exchanges = make([]exchange, c.exchanges)
			h.mu.pace.until = paused
			plan := h.planAttachLocked()

			if got, want := plan.call(), (attachCall{path{5, "iqn.h"}, c.had, c.seen}); got != want {
				t.Errorf("the call is %+v, want %+v", got, want)
			}
			if plan.doubted != c.doubted || plan.doubts != 4 || !plan.notBefore.Equal(c.notBefore) {
				t.Errorf("the plan is %+v, want doubted %d, 4 doubts and not before %v", plan, c.doubted, c.notBefore)
			}
			for _, err := range []error{errSilent, errors.New("refused")} {
				if got := plan.canDerive(err); got != (c.derived != 0) {
					t.Errorf("canDerive(%v) = %v", err, got)
				}
			}
			if got := plan.canDerive(fmt.Errorf("attach: %w", ErrAccessRevoked)); got != c.survivesRevocation {
				t.Errorf("after a revocation, canDerive = %v", got)
			}
			if got, want := plan.deriveEpoch(), (Attachment{Initiator: id, Epoch: c.derived}); c.derived != 0 && got != want {
				t.Errorf("derived %+v, want %+v", got, want)
			}
		})
	}
}

func TestAttachPlanWithForgottenInitiator(t *testing.T) {
	for _, c := range []struct {
		name     string
		doubted  layout.Epoch
		response Attachment
		reused   bool
	}{
		{"confirmed", 9, Attachment{Initiator: 7, Epoch: 9}, false},
		{"same epoch, other id", 9, Attachment{Initiator: 8, Epoch: 9}, true},
		{"other epoch, other id", 9, Attachment{Initiator: 8, Epoch: 10}, false},
		{"not in doubt", 0, Attachment{Initiator: 8, Epoch: 9}, false},
	} {
		plan := attachPlan{initiator: 7, own: 9, seen: 9, doubted: c.doubted}
		if got := plan.mayBeReused(c.response); got != c.reused {
			t.Errorf("%s: mayBeReused = %v", c.name, got)
		}
	}

	at := path{5, "iqn.h"}
	plan := attachPlan{path: at, initiator: 7, own: 9, seen: 9, doubted: 9, doubts: 4}.withoutEpoch()
	if plan.call() != (attachCall{path: at}) || plan.canDerive(errSilent) || plan.doubted != 0 || plan.doubts != 4 {
		t.Errorf("the plan keeps the forgotten epoch, or loses its doubts: %+v", plan)
	}
}
