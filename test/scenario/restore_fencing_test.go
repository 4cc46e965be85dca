package scenario

import (
	"testing"
	"time"
)

// backUpWithHosts logs in two hosts at different gateways, and then writes the metadata backup "before".
func (r *rack) backUpWithHosts() (first, second clusterNode) {
	r.t.Helper()
	first = r.node("first", 0)
	second = r.node("second", 1)
	must(r.t, first.write())
	must(r.t, second.write())
	r.run("metadata backup $DIR/before")
	return first, second
}

// fence registers two hosts, and lets n reserve the volume and preempt the other.
func (n clusterNode) fence(other clusterNode) {
	n.t.Helper()
	other.send(prRegisterAndIgnore)
	n.send(prRegisterAndIgnore, prReserve, prPreempt)
	if err := other.write(); !conflicts(err) {
		n.t.Fatalf("write of a preempted host: %v", err)
	}
}

// TestRestoreTwiceKeepsHostOut: the metadata is from before the first reservation, and is restored again before the
// administrator has accepted the volume. The preempted host must still stay out.
func TestRestoreTwiceKeepsHostOut(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := reservationRack(t)
		holder, preempted := r.backUpWithHosts()
		holder.fence(preempted)

		for restores := 1; restores <= 2; restores++ {
			time.Sleep(10 * time.Second) // until the copysets have the description
			out := r.loseMetadata("before")
			r.awaitBack("disk")
			if preempted.write() == nil {
				t.Fatalf("the preempted host writes after restore %d", restores)
			}
			says(t, out, "ashlar volume accept")
		}

		r.run("volume accept disk")
		holder = r.node("first", 0)
		must(t, holder.write())
		holder.fence(r.node("second", 1))
	})
}
