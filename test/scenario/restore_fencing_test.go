package scenario

import (
	"context"
	"encoding/binary"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/scripts/e2e/initiator"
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

// sanitize sends SANITIZE with OVERWRITE, and waits for its end.
func (n clusterNode) sanitize(pattern byte) error {
	return again(n.t, func(ctx context.Context) error {
		c := &initiator.Command{Out: []byte{1, 0, 0, 1, pattern}} // one pass, and a pattern of one byte
		copy(c.CDB[:], []byte{0x48, 1})
		binary.BigEndian.PutUint16(c.CDB[7:], uint16(len(c.Out)))
		_, err := n.Do(ctx, c)
		return err
	})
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

// TestSanitizeAfterRestore: the gateways have seen a SANITIZE that the restored metadata lacks. The next one must not return
// before its end, or it overwrites what the host writes next.
func TestSanitizeAfterRestore(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := reservationRack(t)
		host, _ := r.backUpWithHosts()
		must(t, host.sanitize(1))
		r.loseMetadata("before")
		r.awaitBack("disk")

		must(t, host.sanitize(2))
		host.keepsLastBlock(func() {})
	})
}
