//go:build e2e

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/scripts/e2e/cluster"
)

// lingerMax is the time for which an alarm may outlast its cause.
const lingerMax = 10 * time.Second

// absence is a time in which a daemon was away. to is zero while it lasts.
type absence struct {
	role     string
	from, to time.Time
}

// raised is an alarm in the status.
type raised struct {
	ID, Text    string
	Chunkserver int
}

// explains tells whether an alarm is true of an outage.
func (o absence) explains(a raised, at time.Time) bool {
	if at.Before(o.from) || !o.to.IsZero() && at.Sub(o.to) > lingerMax {
		return false
	}
	kind, number, _ := strings.Cut(o.role, "-")
	switch a.ID {
	case "chunkserver-down":
		return kind == "chunkserver" && number == fmt.Sprint(a.Chunkserver)
	case "copysets-degraded", "replicas-lagging":
		return kind == "chunkserver" && strings.Contains(a.Text, "chunkserver "+number+" ")
	case "gateway-down":
		return strings.Contains(a.Text, "Gateway "+o.role+" ")
	case "host-without-path": // the load has one session at a time
		return strings.Contains(a.Text, "gateway "+o.role+" is down")
	case "metaserver-down":
		return strings.Contains(a.Text, "Metaserver "+o.role+" ")
	case "metaserver-young":
		return kind == "metaserver"
	}
	return false
}

// TestFaultNoFalseAlarm stops, kills and hangs one daemon after the other under load, and holds each alarm against those
// outages. "make soak-status" runs it for an hour.
func TestFaultNoFalseAlarm(t *testing.T) {
	long(t)
	cl := startCluster(t, cluster.Options{Metaservers: 2, Gateways: 2, Env: []string{"ASHLAR_LOG_BYTES=268435456"}})
	awaitHealthy(t, cl, time.Minute)
	light := mixed
	light.Pause = 20 * time.Millisecond
	r := startLoad(t, cl, light)
	r.aborts = true
	var mu sync.Mutex
	var outages []absence
	looks, seen := 0, map[string]int{}
	watching, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	wg.Go(func() {
		for ; watching.Err() == nil; time.Sleep(400 * time.Millisecond) {
			var status struct{ Alarms []raised }
			out, err := cl.Admin(watching, "cluster", "status", "-o", "json")
			if err != nil || json.Unmarshal(out, &status) != nil {
				continue
			}
			mu.Lock()
			looks++
			for _, a := range status.Alarms {
				// All daemons share one disk with the other tests, so a slow disk may be true.
				if seen[a.ID]++; a.ID != "disk-slow" && !slices.ContainsFunc(outages, func(o absence) bool { return o.explains(a, time.Now()) }) {
					t.Errorf("%s: false alarm %s: %s", time.Now().Format(time.StampMilli), a.ID, a.Text)
				}
			}
			mu.Unlock()
		}
	})
	seed := uint64(number(t, "E2E_SEED", 1))
	rnd, roles := rand.New(rand.NewPCG(seed, 0)), slices.Concat(cl.Roles("chunkserver"), cl.Roles("gateway"), cl.Roles("metaserver"))
	for end := time.Now().Add(seconds(t, 40)); time.Now().Before(end); {
		role, away := roles[rnd.IntN(len(roles))], time.Duration(rnd.IntN(9000))*time.Millisecond
		signal := []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL, syscall.SIGSTOP}[rnd.IntN(3)]
		mu.Lock()
		outages = append(outages, absence{role: role, from: time.Now()})
		mu.Unlock()
		t.Logf("%s: %v %s for %v", time.Now().Format(time.StampMilli), signal, role, away)
		interrupt(t, cl, role, signal, away)
		mu.Lock()
		outages[len(outages)-1].to = time.Now()
		mu.Unlock()
		time.Sleep(reportsFresh + time.Duration(rnd.IntN(12000))*time.Millisecond)
	}
	stop()
	wg.Wait()
	r.stop()
	r.check("under restarts", 0)
	r.verify("at the end")
	if t.Logf("%d outages, %d looks at the status, true alarms: %v", len(outages), looks, seen); looks < len(outages) {
		t.Error("the status did not answer")
	}
}

// interrupt takes a daemon away for a time.
func interrupt(t *testing.T, cl *cluster.Cluster, role string, signal syscall.Signal, away time.Duration) {
	must(t, cl.Signal(role, signal))
	time.Sleep(away)
	if signal == syscall.SIGSTOP {
		must(t, cl.Signal(role, syscall.SIGCONT))
		return
	}
	awaitRoleGone(t, cl, role)
	must(t, cl.StartRole(t.Context(), role))
}
