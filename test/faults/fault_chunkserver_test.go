//go:build e2e

package faults

import (
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// chunkserverPause is the longest that an operation may take while a chunkserver dies (reliability F4).
const chunkserverPause = 4 * time.Second

// TestFaultChunkserver kills one chunkserver after the other under load, each when the one before has caught up
// again, then stops one for a while without killing it. No operation may fail or take longer than
// chunkserverPause, and no session may end.
func TestFaultChunkserver(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{})
	servers := cl.Roles("chunkserver-")
	if len(servers) != 3 {
		t.Fatalf("chunkservers: %v, want 3", servers)
	}
	e2e.AwaitHealthy(t, cl, 30*time.Second)
	r := e2e.StartLoad(t, cl, e2e.MixedLoad)
	for _, role := range servers[:2] {
		r.Check("before "+role, 0)
		e2e.Must(t, cl.Kill(role))
		time.Sleep(e2e.Seconds(t, 5))
		r.Flow(50)
		r.Check("kill -9 "+role, chunkserverPause)
		e2e.Must(t, cl.StartRole(t.Context(), role))
		awaitCaughtUp(t, cl, 60*time.Second)
		r.Flow(50)
		r.Check("catch-up of "+role, chunkserverPause)
	}
	e2e.Must(t, cl.Signal(servers[2], syscall.SIGSTOP))
	time.Sleep(e2e.Seconds(t, 6))
	e2e.Must(t, cl.Signal(servers[2], syscall.SIGCONT))
	awaitCaughtUp(t, cl, 60*time.Second)
	r.Flow(50)
	r.Check("SIGSTOP "+servers[2], chunkserverPause)
	r.Stop()
	r.Verify("after the faults")
	if n := r.Client.Reconnects(); n != 0 {
		t.Errorf("the session ended %d times because a chunkserver did", n)
	}
}
