package scenario

import (
	"fmt"
	"slices"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// These are settings of the step "cluster".
const (
	// twoDisks turns threeDisks into a pool with two replicas on two disks.
	twoDisks = "two-replicas chunkservers=2"
	// withWitness is two storage machines with gateways, and a third one with only a metaserver.
	withWitness = "small workers=0 metaservers=3 gateways=2 " + twoDisks
)

const (
	// takeoverPause limits the pause when a disk or its daemon fails: down-after, the end of a lease, and a few heartbeats.
	takeoverPause = 10 * time.Second
	// machinePause limits it when a machine fails with the active metaserver and a host's gateway.
	machinePause = 20 * time.Second
	// unnoticed limits an operation that nothing should have delayed.
	unnoticed = time.Second
	// calmLoad is the pause of each worker of a host that mostly waits for the cluster's timers.
	calmLoad = 400 * time.Millisecond
)

// witnessRack has the storage machines a and b, and the witness w. The active metaserver starts on w, unless the test uses
// newIdleWitnessRack: it then moves there from a after a minute.
type witnessRack struct {
	*rack
	a, b, w *testcluster.Machine
	// hosts has a multipath host for each gateway, unless the test has started none.
	hosts []*loaded
	// off has the machines without power.
	off map[*testcluster.Machine]bool
}

// newWitnessRack starts the cluster with its hosts.
func newWitnessRack(t *testing.T, settings ...string) *witnessRack {
	r := newIdleWitnessRack(t, settings...)
	r.activate(r.w)
	r.startHosts(calmLoad)
	return r
}

func newIdleWitnessRack(t *testing.T, settings ...string) *witnessRack {
	r := newRack(t, append([]string{withWitness}, settings...)...)
	return &witnessRack{rack: r, a: r.Machines[0], b: r.Machines[1], w: r.Machines[2], off: map[*testcluster.Machine]bool{}}
}

// startHosts starts a verified load on the volumes db-1 and db-2, whose hosts prefer different gateways.
func (r *witnessRack) startHosts(pause time.Duration) {
	r.t.Helper()
	for n := range r.Gateways {
		name := fmt.Sprint("db-", n+1)
		r.script.Must("wait ashlar volume create %s --size 2MiB --chunk-size %d", name, loadChunk)
		bound, err := r.Admin.BindVolume(r.t.Context(), &metav1.BindVolumeRequest{
			Volume: name, Host: name, Initiator: r.initiatorPreferring(n), Credentials: &metav1.BindingCredentials{},
		})
		must(r.t, err)
		binding := bound.GetBinding()
		client := load.NewMultipathClient(binding.GetInitiator(), binding.GetTarget(), r.Gateways[0].Address, r.Gateways[1].Address)
		r.t.Cleanup(client.Close)
		host := startPausingLoad(r.t, client, pause)
		host.multipath = true
		r.hosts = append(r.hosts, host)
	}
	r.longestPause("the start")
}

// diskOf returns the first chunkserver of a machine.
func (r *witnessRack) diskOf(m *testcluster.Machine) *testcluster.Chunkserver {
	return r.Chunkservers[slices.Index(r.Machines, m)]
}

// other returns the other storage machine.
func (r *witnessRack) other(m *testcluster.Machine) *testcluster.Machine {
	if m == r.a {
		return r.b
	}
	return r.a
}

// powerOff cuts the power of machines. The etcd of the test belongs to no machine, so it is cut off where the built-in one
// would lose its quorum.
func (r *witnessRack) powerOff(machines ...*testcluster.Machine) {
	for _, m := range machines {
		r.script.Comment("%s: %s loses power", time.Now().Format(time.TimeOnly), m.Name)
		r.off[m] = true
		r.Etcd.Node.SetIsolated(len(r.off) > 1)
		for _, d := range m.Daemons { // a kill can take seconds, in which the next machine could take over
			d.Isolate()
		}
	}
	for _, m := range machines {
		m.PowerOff()
	}
}

func (r *witnessRack) powerOn(machines ...*testcluster.Machine) {
	for _, m := range machines {
		r.script.Comment("%s: %s starts", time.Now().Format(time.TimeOnly), m.Name)
		delete(r.off, m)
		r.Etcd.Node.SetIsolated(len(r.off) > 1)
		m.PowerOn()
	}
}

// shutDown stops the daemons of a machine in the order of its supervisor, and switches it off.
func (r *witnessRack) shutDown(m *testcluster.Machine) {
	for _, d := range slices.Backward(m.Daemons) {
		d.Stop()
	}
	r.powerOff(m)
}

// activate moves the active metaserver to a machine. It leaves a storage machine again after a minute.
func (r *witnessRack) activate(m *testcluster.Machine) {
	r.t.Helper()
	for range r.Metaservers {
		active := r.Active()
		if active.Machine == m {
			r.awaitBothCurrent()
			return
		}
		active.Stop()
		r.Active()
		active.Start()
		active.AwaitReady()
	}
	r.t.Fatalf("the metaserver of %s does not become active", m.Name)
}

// awaitEach waits until all copysets of the default pool meet a condition.
func (r *rack) awaitEach(event string, limit time.Duration, good func(*metav1.Copyset) bool) {
	r.t.Helper()
	r.Await(event, limit, func() error {
		reply, err := r.Admin.ListCopysets(r.t.Context(), &metav1.ListCopysetsRequest{})
		all := slices.DeleteFunc(reply.GetCopysets(), func(c *metav1.Copyset) bool { return c.GetPool() != "default" })
		if err != nil || len(all) == 0 {
			return fmt.Errorf("no copysets are listed (error: %w)", err)
		}
		if n := slices.IndexFunc(all, func(c *metav1.Copyset) bool { return !good(c) }); n >= 0 {
			return fmt.Errorf("one of them is %v", all[n])
		}
		return nil
	})
}

// hasVoters reports whether a copyset has n voters, and no other member or operation.
func hasVoters(c *metav1.Copyset, n int) bool {
	isLearner := func(p *metav1.Peer) bool { return p.GetRole() != metav1.PeerRole_PEER_ROLE_VOTER }
	return len(c.GetPeers()) == n && c.GetOperation() == nil && !slices.ContainsFunc(c.GetPeers(), isLearner)
}

// awaitBothCurrent waits until each copyset has two current replicas, and the status is healthy.
func (r *rack) awaitBothCurrent() {
	r.t.Helper()
	r.healthy()
	r.awaitEach("two current replicas of each copyset", time.Minute, func(c *metav1.Copyset) bool {
		return hasVoters(c, 2) && len(c.GetTwoCopies().GetCurrent()) == 2 && c.GetTwoCopies().GetOneCopySinceUnixMs() == 0
	})
}

// awaitAlone waits until a chunkserver has taken over all copysets.
func (r *rack) awaitAlone(s *testcluster.Chunkserver) {
	r.t.Helper()
	id := r.id(s)
	r.awaitEach("the takeover by "+s.Name, time.Minute, func(c *metav1.Copyset) bool {
		otherVotes := slices.ContainsFunc(c.GetPeers(), func(p *metav1.Peer) bool {
			return p.GetChunkserver() != id && p.GetRole() == metav1.PeerRole_PEER_ROLE_VOTER
		})
		two := c.GetTwoCopies()
		return !otherVotes && slices.Equal(two.GetCurrent(), []uint64{id}) && two.GetOneCopySinceUnixMs() != 0
	})
}

// readAlone is awaitAlone for an idle pool, in which only a host's request causes the takeover.
func (r *rack) readAlone(c *load.Client, s *testcluster.Chunkserver) {
	r.t.Helper()
	must(r.t, session(r.t, c).Read(r.t.Context(), 0, 512, make([]byte, 512)))
	r.awaitAlone(s)
}

// takeovers returns the sum of all copysets' takeovers.
func (r *rack) takeovers() (sum uint64) {
	r.t.Helper()
	r.status()
	for _, c := range r.copysets() {
		sum += c.GetTwoCopies().GetTakeovers()
	}
	return sum
}

// withoutTakeover fails the test if an event causes a takeover, or leaves a copyset with one current replica.
func (r *rack) withoutTakeover(name string, event func()) {
	r.t.Helper()
	before := r.takeovers()
	event()
	r.awaitBothCurrent()
	if n := r.takeovers() - before; n != 0 {
		r.t.Errorf("%s: there were %d takeovers", name, n)
	}
}

// peerIDs returns the members of all copysets. A rebuilt replica gets another id.
func (r *rack) peerIDs() (ids []uint64) {
	for _, c := range r.copysets() {
		for _, p := range c.GetPeers() {
			ids = append(ids, p.GetId())
		}
	}
	slices.Sort(ids)
	return ids
}

// longestPause reads all data of the hosts, and returns their longest operation since the last call.
func (r *witnessRack) longestPause(phase string) (longest time.Duration) {
	r.t.Helper()
	for _, host := range r.hosts {
		host.flow(12)
	}
	for _, host := range r.hosts {
		longest = max(longest, host.longestPause(phase))
	}
	r.t.Logf("%s: the longest operation took %v", phase, longest.Round(time.Millisecond))
	return longest
}

// pausedAtMost is longestPause with a limit.
func (r *witnessRack) pausedAtMost(limit time.Duration, phase string) {
	r.t.Helper()
	if pause := r.longestPause(phase); pause > limit {
		r.t.Errorf("%s: I/O stood still for %v, limit %v", phase, pause, limit)
	}
}

// waits checks that no host completes an operation for some time, not even a read.
func (r *witnessRack) waits(lasts time.Duration, phase string) {
	r.t.Helper()
	done := func() (sum int64) {
		for _, host := range r.hosts {
			sum += host.Done()
		}
		return sum
	}
	time.Sleep(5 * time.Second) // each worker reaches a copyset that cannot serve it
	before := done()
	time.Sleep(lasts)
	if n := done() - before; n > 0 {
		r.t.Errorf("%s: %d operations have completed", phase, n)
	}
}

// stopHosts checks all data, and leaves the hosts idle.
func (r *witnessRack) stopHosts(phase string) {
	r.t.Helper()
	for _, host := range r.hosts {
		host.verify(phase)
	}
}

// nothingIsLost waits for full redundancy, and checks the data of the hosts and that the replicas are identical.
func (r *witnessRack) nothingIsLost() {
	r.t.Helper()
	r.awaitBothCurrent()
	r.stopHosts("at the end")
	r.compareAllReplicas()
}
