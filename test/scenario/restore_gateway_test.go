package scenario

import (
	"context"
	"errors"
	"testing"
	"time"
)

// TestRestoreLacksGateway: a gateway that is newer than the restored metadata gets no epoch. Its commands must wait, because a
// host does not try another path after a hardware error. It serves again after a restart.
func TestRestoreLacksGateway(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, "small open workers=0")
		r.script.Must("wait ashlar volume create disk --size 16MiB")
		first := r.node("host", 0)
		must(t, first.write())
		r.run("metadata backup $DIR/before")
		r.AddGateway(r.Machines[len(r.Machines)-1])
		added := len(r.Gateways) - 1
		time.Sleep(5 * time.Second)
		late := r.node("host", added)
		must(t, late.write())

		r.loseMetadata("before")
		r.awaitBack("disk")
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		if err := late.Write(ctx, 0, 512, make([]byte, 512)); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the write has ended with %v instead of waiting", err)
		}
		must(t, first.write())

		r.Gateways[added].Stop()
		r.Gateways[added].Start()
		r.Gateways[added].AwaitReady()
		must(t, r.node("host", added).write())
	})
}
