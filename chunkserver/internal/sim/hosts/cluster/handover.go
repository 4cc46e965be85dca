package cluster

import (
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/storage/volume"
)

// A handover waits for running commands for at most finishMax, and looks at them every finishStep.
const finishMax, finishStep = time.Second, 1009 * time.Microsecond

// Handovers reports whether gateways are handed over in this run.
func (cl *Cluster) Handovers() bool { return cl.opts.Handovers }

// HandOver replaces the gateway's process, which takes d. Sessions stay, unless their commands do not finish.
func (gw *Gateway) HandOver(d time.Duration) {
	cl := gw.cl
	resumed := make(chan struct{})
	cl.Mu.Lock()
	gw.resumed = resumed
	cl.Mu.Unlock()
	for waited := time.Duration(0); ; waited += finishStep {
		gw.Awake()
		time.Sleep(finishStep) // what a hang has held up runs first
		if busy, awake := gw.busy(); awake && (len(busy) == 0 || waited >= finishMax) {
			cl.Logf("gateway %d is handed over in %v, and drops %d sessions", gw.ID, d, len(busy))
			for _, s := range busy {
				s.leave()
			}
			break
		}
	}
	gw.replace(d)
	cl.Mu.Lock()
	defer cl.Mu.Unlock()
	gw.resumed = nil
	close(resumed)
}

// busy returns the sessions that a handover cannot keep now, and whether the gateway is running.
func (gw *Gateway) busy() (busy []*session, awake bool) {
	gw.cl.Mu.Lock()
	defer gw.cl.Mu.Unlock()
	for _, i := range slices.Sorted(maps.Keys(gw.sessions)) {
		if s := gw.sessions[i]; s.working > 0 || len(s.unknown) > 0 {
			busy = append(busy, s)
		}
	}
	return busy, gw.until <= gw.cl.Now()
}

// replace ends the volume client and the router, and starts others with their state. Those stand still for d.
func (gw *Gateway) replace(d time.Duration) {
	cl := gw.cl
	cl.Mu.Lock()
	units := maps.Clone(gw.units)
	client := gw.client
	router := gw.router
	end := gw.end
	placement := gw.placement
	cl.Stats.Handovers++
	cl.Mu.Unlock()
	order := slices.Sorted(maps.Keys(units))
	states := map[int]*volume.HandleState{}
	for _, i := range order {
		states[i] = new(units[i].handle.Load().Freeze())
		cl.opts.Bug.handOver(states[i])
	}
	owed := client.State()
	learned := router.Learned()
	router.Close()
	end()
	cl.Tasks.Go(client.Wait)
	cl.Mu.Lock()
	gw.StopLocked(d)
	cl.Mu.Unlock()
	gw.start(learned)
	for _, i := range order {
		old := units[i].handle.Swap(gw.client.Restore(placement, initiatorName(i), states[i], gw.newProof))
		old.Thaw()
		old.Revoke(volume.ErrStaleEpoch)
		cl.Mu.Lock()
		units[i].Attached = states[i].Fence.Epoch != 0
		cl.Mu.Unlock()
	}
	gw.client.Resume(owed)
	for _, i := range order {
		units[i].handle.Load().Resume()
	}
	gw.Awake()
}

// work waits until no handover is under way, and counts the session as busy until the result is called.
func (s *session) work() (done func()) {
	for {
		s.cl.Mu.Lock()
		resumed := s.Gw.resumed
		if resumed == nil {
			defer s.cl.Mu.Unlock()
			return s.workLocked()
		}
		s.cl.Mu.Unlock()
		<-resumed
	}
}

func (s *session) workLocked() (done func()) {
	s.working++
	return func() {
		s.cl.Mu.Lock()
		defer s.cl.Mu.Unlock()
		s.working--
	}
}
