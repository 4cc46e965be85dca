//go:build e2e

package faults

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/ring"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// cutPause bounds a write while a daemon dies in a cut: the hold, an election, and room for a busy machine.
const cutPause = 10 * time.Second

// cutting is a cluster in which snapshots of a ring are taken.
type cutting struct {
	t     *testing.T
	cl    *cluster.Cluster
	r     *ring.Ring
	taken []*ring.Snapshot
}

// beside runs the ring beside f. No write may fail, or wait too long. The snapshots of f must be of one instant.
func (c *cutting) beside(phase string, f func() []*ring.Snapshot) {
	c.t.Helper()
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		writes, err := c.r.Run(c.t.Context(), stop, time.Millisecond)
		if err != nil || writes.Max() > cutPause {
			c.t.Errorf("%s: the longest write took %v: %v", phase, writes.Max(), err)
		}
		c.t.Logf("%s: %d writes, p99 %v, longest %v", phase, writes.N(), writes.Quantile(0.99), writes.Max())
	}()
	var taken []*ring.Snapshot
	func() {
		defer func() { close(stop); <-done }()
		taken = f()
	}()
	c.check(taken)
	c.taken = append(c.taken, taken[len(taken)-1])
}

func (c *cutting) check(all []*ring.Snapshot) {
	c.t.Helper()
	for _, s := range all {
		e2e.Must(c.t, c.r.Check(c.t.Context(), s))
	}
}

func (c *cutting) take(name string, n int) (all []*ring.Snapshot) {
	c.t.Helper()
	for i := range n {
		time.Sleep(30 * time.Millisecond)
		s, err := c.r.Take(c.t.Context(), fmt.Sprint(name, i))
		e2e.Must(c.t, err)
		all = append(all, s)
	}
	return all
}

// kill kills a daemon during a hold, and starts it again. No name stands for the active metaserver.
func (c *cutting) kill(victim string) {
	meta := metaserver(active(c.t, c.cl, takeOver))
	if victim == "" {
		victim = meta
	}
	c.beside("kill "+victim, func() []*ring.Snapshot {
		around, err := c.r.Kill(c.t.Context(), c.cl, meta, victim)
		e2e.Must(c.t, err)
		return around
	})
	e2e.Must(c.t, c.cl.StartRole(c.t.Context(), victim))
	e2e.AwaitHealthy(c.t, c.cl, time.Minute)
}

// TestFaultSnapshots takes snapshots of two volumes over all copysets, while a ring of writes goes through two gateways. Daemons hang and die in the
// middle of cuts. Then replicas are made anew from images, and have the same snapshots.
func TestFaultSnapshots(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{Metaservers: 2, Gateways: 2, Chunkservers: 4, Volume: "demo=16MiB"})
	e2e.AwaitHealthy(t, cl, time.Minute)
	meta, err := metaclient.Dial(cl.Meta, metaclient.Options{})
	e2e.Must(t, err)
	defer meta.Close()
	r, err := ring.New(t.Context(), cl, meta.Admin(), "ring", 2, 4)
	e2e.Must(t, err)
	defer r.Close()
	c := &cutting{t: t, cl: cl, r: r}
	c.beside("no fault", func() []*ring.Snapshot { return c.take("calm", 8) })
	c.beside("a gateway hangs", func() []*ring.Snapshot {
		time.Sleep(100 * time.Millisecond)
		e2e.Must(t, cl.Signal("gateway-2", syscall.SIGSTOP))
		defer func() { e2e.Must(t, cl.Signal("gateway-2", syscall.SIGCONT)) }()
		return c.take("hang", 1)
	})
	c.kill("")
	c.kill("chunkserver-1")
	c.loseQuorumAndDrain()
	c.check(c.taken)
	for id := range copysets(t, cl) {
		e2e.Admin(t, cl, "copyset", "verify", fmt.Sprint(id))
	}
	e2e.Admin(t, cl, "chunkserver", "scrub", "--all", "--wait")
	r.Close()
	e2e.Must(t, cl.Stop())
	for i := range 4 {
		e2e.Tool(t, time.Minute, e2e.Binary(t), "fsck", filepath.Join(cl.Dir(), fmt.Sprint("chunkserver-", i+1)))
	}
}

// loseQuorumAndDrain reads and deletes snapshots without a quorum, and then has replicas rebuilt on other chunkservers.
func (c *cutting) loseQuorumAndDrain() {
	t := c.t
	cl := c.cl
	r := c.r
	for _, role := range []string{"chunkserver-1", "chunkserver-2"} {
		e2e.Must(t, cl.Kill(role))
	}
	if _, err := r.Take(t.Context(), "never"); err == nil || !strings.Contains(err.Error(), "has no quorum") {
		t.Errorf("a snapshot without a quorum: %v", err)
	}
	c.check(c.taken[:1]) // one replica is enough
	e2e.Says(t, e2e.Admin(t, cl, "volume", "snapshot", "delete", "ring-00,ring-01@calm0", "-o", "json"), "\"pending_copysets\": [\n")
	for _, role := range []string{"chunkserver-1", "chunkserver-2"} {
		e2e.Must(t, cl.StartRole(t.Context(), role))
	}
	e2e.AwaitHealthy(t, cl, time.Minute)
	e2e.Eventually(t, "the copysets were told of all deletions", func() bool {
		return !strings.Contains(e2e.Admin(t, cl, "volume", "snapshot", "list"), "deleting")
	})

	e2e.Admin(t, cl, "disk", "remove", "4", "--no-wait")
	e2e.Eventually(t, "chunkserver 4 is empty", func() bool {
		var all []struct{ ID, Copysets int }
		e2e.Must(t, json.Unmarshal([]byte(e2e.Admin(t, cl, "chunkserver", "list", "-o", "json")), &all))
		return all[3].ID == 4 && all[3].Copysets == 0
	})
	e2e.AwaitHealthy(t, cl, time.Minute)
}
