package catalog

import (
	"fmt"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// TestAnswered: the last request of a nexus is remembered however many others ask, the one before it among the last of all. What
// is remembered is bounded.
func TestAnswered(t *testing.T) {
	a := reservation.Nexus{Initiator: "iqn.a", Port: 1}
	r := &appliedRequests{}
	r.Add(a, "first")
	r.Add(a, "last")
	for i := range lastRequestsMax - 1 {
		if before := i < recentRequestsMax-1; r.has("first") != before || !r.has("last") {
			t.Fatalf("after %d others: the first is known: %v, the last: %v", i, r.has("first"), r.has("last"))
		}
		r.Add(reservation.Nexus{Initiator: fmt.Sprint("iqn.", i), Port: 1}, fmt.Sprint(i))
	}
	r.Add(reservation.Nexus{Initiator: "iqn.b", Port: 1}, "more")
	if r.has("last") || len(r.Last) != lastRequestsMax || len(r.Recent) != recentRequestsMax {
		t.Errorf("%d and %d are remembered", len(r.Last), len(r.Recent))
	}
	if new(appliedRequests).has("last") {
		t.Error("a volume without a record has answered")
	}
}
