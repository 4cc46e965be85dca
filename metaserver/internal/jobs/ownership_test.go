package jobs

import (
	"slices"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

// ownerWorld is a world whose test plays the owner records of the repository too.
type ownerWorld struct {
	*world
	running []string
}

// nextTerm starts a term without Engine.Run, so that only the test renews.
func (w *ownerWorld) nextTerm() {
	w.open()
	w.e.o.Hardware = func() []string { return w.running }
}

// begin starts a renewal that finds newest.
func (w *ownerWorld) begin(newest *metav1.OwnerRecord) <-chan error {
	done := w.async(func() error { return w.e.Repositories.renew(w.t.Context(), w.e.Repositories.records()[0]) })
	w.finish("w", w.claim("w"), &metav1.WorkResult{Owner: newest})
	return done
}

// renew returns the record that follows newest.
func (w *ownerWorld) renew(newest *metav1.OwnerRecord) *metav1.OwnerRecord {
	w.t.Helper()
	done := w.begin(newest)
	a := w.claim("w")
	record := a.GetSpec().GetOwner().GetCreate()
	w.finish("w", a, &metav1.WorkResult{Owner: record})
	w.must(<-done)
	return record
}

// attempt returns the record of a renewal that fails, and its error.
func (w *ownerWorld) attempt(newest *metav1.OwnerRecord, f *metav1.WorkFailure) (*metav1.OwnerRecord, error) {
	done := w.begin(newest)
	a := w.claim("w")
	w.send("w", &metav1.FinishClaimRequest{Claim: a.GetClaim(), Failure: f})
	return a.GetSpec().GetOwner().GetCreate(), <-done
}

func withOwnerWorld(t *testing.T, f func(t *testing.T, w *ownerWorld)) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := &ownerWorld{world: newWorld(t), running: []string{"m1"}}
		w.nextTerm()
		f(t, w)
	})
}

// TestOwnershipStays: no ordinary event takes a repository from its owner.
func TestOwnershipStays(t *testing.T) {
	withOwnerWorld(t, func(t *testing.T, w *ownerWorld) {
		newest := w.renew(nil)

		// The machines are replaced one at a time.
		w.running = []string{"m1", "m2"}
		older := w.renew(newest)
		w.running = []string{"m2"}
		newest = w.renew(older)
		if !slices.Equal(newest.GetHardware(), []string{"m2", "m1"}) {
			t.Errorf("the hardware is %v", newest.GetHardware())
		}

		// A write that has failed arrives after another term has tried too.
		timeout := &metav1.WorkFailure{Kind: temporary, Text: "timeout"}
		late, _ := w.attempt(newest, timeout)
		w.nextTerm()
		if _, err := w.attempt(newest, timeout); err == nil {
			t.Error("a renewal has succeeded without its record")
		}
		w.nextTerm()
		newest = w.renew(late)

		if _, err := w.attempt(newest, &metav1.WorkFailure{Kind: denied, Full: true, Text: "full"}); err != nil {
			t.Errorf("a full repository cannot be pruned: %v", err)
		}

		// The newest record is damaged, the repository goes back, and is emptied.
		for _, found := range []*metav1.OwnerRecord{{Number: newest.GetNumber()}, older, nil} {
			next := w.renew(found)
			if next.GetNumber() != newest.GetNumber()+1 || next.GetToken() == newest.GetToken() {
				t.Errorf("%v follows %v", next, newest)
			}
			newest = next
		}
	})
}

// TestOwnershipRace: a copy adds its record between the check and the write. The loss outlasts the term, and a restore.
func TestOwnershipRace(t *testing.T) {
	withOwnerWorld(t, func(_ *testing.T, w *ownerWorld) {
		done := w.begin(w.renew(nil))
		rival := &metav1.OwnerRecord{Number: 2, Token: "rival", Hardware: w.running}
		w.finish("w", w.claim("w"), &metav1.WorkResult{Owner: rival})
		w.refused(<-done, apierr.Precondition, "ashlar repository update r --claim")

		w.nextTerm()
		w.e.o.Era++
		_, err := w.e.Repositories.FindWritable("r")
		w.refused(err, apierr.Precondition, "has written to it")
		w.refused(<-w.begin(rival), apierr.Precondition, "has written to it")
	})
}
