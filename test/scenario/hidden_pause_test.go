package scenario

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// TestHiddenPauseOfGateway shows a gateway what it sees after a pause in which its clock stood still: a write has just
// arrived, and the chunkservers have closed their streams. Its host may have been powered off and replaced long ago, so the
// write must not be sent again unless the host replies to a ping.
func TestHiddenPauseOfGateway(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, "small")
		r.CreateVolume("data", 16*mib)
		host := r.Attach("data")
		old, stale := bytes.Repeat([]byte{1}, 4096), bytes.Repeat([]byte{2}, 4096)
		if _, err := host.WriteAt(old, 0); err != nil {
			t.Fatal(err)
		}

		for _, s := range r.Chunkservers {
			s.Node.SetIsolated(true) // so that the write does not arrive
		}
		ctx, giveUp := context.WithTimeout(t.Context(), 3*time.Second)
		defer giveUp()
		ended := make(chan error)
		go func() {
			ended <- host.DoContext(ctx, func(ctx context.Context, s *initiator.Session) error { return s.Write(ctx, 0, 512, stale) })
		}()
		time.Sleep(10 * time.Millisecond)

		simnet.Current().FirewallTest(r.Gateways[0].Node) // the host is powered off
		for _, s := range r.Chunkservers {
			s.Node.Kill()
			s.Node.Revive()
			s.Node.SetIsolated(false)
		}
		if err := <-ended; err == nil {
			t.Fatal("the host has got a response")
		}

		r.Heal()
		got := make([]byte, len(old))
		if _, err := host.ReadAt(got, 0); err != nil || !bytes.Equal(got, old) {
			t.Errorf("the block has %d instead of %d: %v", got[0], old[0], err)
		}
	})
}

// TestFirmwareReadsWhileChunkserversRestart: the ends of streams cost a host that replies to no ping none of its tries.
func TestFirmwareReadsWhileChunkserversRestart(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, "small workers=0")
		r.volume("root", loadVolume)
		s, err := initiator.Dial(t.Context(), initiator.Config{Portal: r.Gateways[0].Address, Target: targetPrefix + "root", Name: hostName, IgnorePings: true})
		must(t, err)
		defer s.Close()
		must(t, s.Ready(t.Context()))
		read := func() error { return s.Read(t.Context(), 0, 512, make([]byte, 4*loadChunk)) }
		if read() != nil { // the first liveness check
			must(t, read())
		}

		for _, c := range r.Chunkservers {
			c.Node.Kill()
			c.Node.Revive()
			time.Sleep(3 * time.Second)
			must(t, read())
		}
	})
}
