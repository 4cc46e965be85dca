//go:build e2e

package e2e

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"
)

// rackTask is a task in the output of "cluster tasks".
type rackTask struct {
	Kind     string
	Transfer *struct {
		Done  uint64 `json:"done_bytes"`
		Total uint64 `json:"total_bytes"`
		Rate  uint64 `json:"bytes_per_second"`
		Left  uint64 `json:"seconds_left"`
	}
}

// followTask waits until the cluster is healthy with n replicas. Meanwhile there must be one task of the kind, ahead of
// its moves, whose progress never decreases. It returns the most bytes that the task has reported as done.
func (r *rack) followTask(kind string, n int) (done uint64) {
	r.t.Helper()
	began, seen := time.Now(), false
	r.awaitStatus("healthy after the task "+kind, 3*time.Minute, func(s rackStatus) bool {
		var tasks []rackTask
		must(r.t, json.Unmarshal([]byte(r.run("cluster tasks -o json")), &tasks))
		if at := slices.IndexFunc(tasks, func(t rackTask) bool { return t.Kind == kind }); at >= 0 {
			x := tasks[at].Transfer
			if at != 0 || x.Done < done || x.Done > x.Total || x.Rate > 0 && x.Done < x.Total && x.Left == 0 {
				r.t.Errorf("%s is task %d with %+v, after %d bytes", kind, at, *x, done)
			}
			done, seen = x.Done, true
		}
		return s.Healthy && r.allCopysetsHave(n)
	})
	r.t.Logf("%s: %v, task seen: %v, with %d bytes done", kind, time.Since(began).Round(100*time.Millisecond), seen, done)
	return done
}

// allCopysetsHave reports whether every copyset has n members and no operation.
func (r *rack) allCopysetsHave(n int) bool {
	var all []copyset
	must(r.t, json.Unmarshal([]byte(r.run("copyset list -o json")), &all))
	return !slices.ContainsFunc(all, func(c copyset) bool { return len(c.Peers) != n || c.Operation != nil })
}

// awaitRemedy waits for an alarm whose remedy contains a text.
func (r *rack) awaitRemedy(id, text string) rackStatus {
	r.t.Helper()
	return r.awaitStatus(id+": "+text, time.Minute, func(s rackStatus) bool {
		for _, a := range s.Alarms {
			if a.ID == id && strings.Contains(a.Remedy, text) {
				return true
			}
		}
		return false
	})
}

// TestFaultPoolGrows grows one machine with one replica to three machines with three, while a host reads and writes.
// The cluster then loses the first machine, rebuilds it, and goes back to one replica.
func TestFaultPoolGrows(t *testing.T) {
	long(t)
	r := newRack(t, "replicas: 1", "operations: 1")
	first := r.addDisk("a", diskSize)
	host := startLoadOn(t, r.volume("db", "256M"), mixed)
	host.flow(500)

	says(t, r.run("pool set default --replicas 3"), "in 2 more zones")
	r.awaitRemedy("copysets-degraded", "in a zone other than a")
	second := r.addDisk("b", diskSize)
	r.addDisk("c", diskSize)
	if r.followTask("replicas", 3) == 0 {
		t.Error("the task has reported no progress")
	}
	host.flow(100)
	host.check("growing", 0)

	old := r.id(first)
	r.kill(first.name)
	r.awaitRemedy("chunkserver-down", "replace the disk and start the chunkserver with an empty directory")
	host.flow(200)
	host.stop()
	host.verify("without the first machine")

	host = startLoadOn(t, r.volume("logs", "128M"), mixed)
	r.replaceDisk(first)
	r.followTask("rebuild", 3)
	r.awaitStatus("the removal is recommended", time.Minute, func(s rackStatus) bool {
		return strings.Contains(strings.Join(s.Notes, " "), "ashlar chunkserver remove")
	})
	r.run("chunkserver remove %d", old)

	r.refused("m1", "pool set default --replicas 1", "loses data permanently", "--force")
	r.run("pool set default --replicas 1 --force")
	r.followTask("replicas", 1)
	r.run("chunkserver drain %d", r.id(second))
	r.followTask("drain", 1)
	r.kill(second.name)
	host.flow(200)
	host.stop()
	host.verify("with one replica")
	says(t, r.run("pool list"), "USABLE FREE", "default")
}
