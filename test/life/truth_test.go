package life

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

// truth is the real state of the machines, disks and networks, which the status has to describe.
type truth struct {
	world *testcluster.Cluster
	disks map[*testcluster.Disk]*disk
	// cutOff has the daemons, and etcd, that have lost a part of their network. isolated has those of them that reach no
	// daemon of another machine, and unreachable the gateways that no host reaches.
	cutOff, isolated, unreachable map[string]bool
	// links has both directions of each faulty link.
	links map[link]bool
	// delayed is set while any link has a latency.
	delayed                               bool
	slowEtcd, repositoryAway, bucketFails bool
	// drained and rezoned are set once a chunkserver has been drained, or has changed its zone.
	drained, rezoned bool
	// spoiled is set once an object of the repository has been damaged.
	spoiled bool
	// hostsCut is set while the packets between the hosts and a gateway are dropped.
	hostsCut bool
	// losesPackets is set while a link has simnet.Loss, and lossy is the last time of that.
	losesPackets bool
	lossy        time.Time
	// breaksPort is set while a machine's port is half broken, and portBroken is the last time of that.
	breaksPort bool
	portBroken time.Time
	// systemDisks has the machines whose system disks were ever filled. The value is true while they are.
	systemDisks map[string]bool
	// metadataLost is set from the loss of etcd's data until the restore. restoreFrom is the file for that, or empty.
	metadataLost bool
	restoreFrom  string
	// saved has the time of each metadata backup, by its file name.
	saved map[string]time.Time
	// replicas is the lowest replica count of a pool, and replicasEverMin the lowest that one has ever had.
	replicas, replicasEverMin int
	// damaged counts the damaged copies of blocks. doomed has the blocks that may have been left without a good copy.
	damaged map[blockCopy]int
	doomed  map[blockCopy]bool

	// troubled has the last time at which each daemon had a fault, or was still starting.
	troubled map[string]time.Time
	// changed is the time of the last step that was a fault or a repair.
	changed time.Time
	// stopped has the last time at which each daemon was not running.
	stopped map[string]time.Time
	// These are the last times at which a copyset may have had no majority, or has waited for all its replicas because they
	// have restarted without a metaserver, and at which hosts could use no gateway.
	quorumLost, restartedAlone, gatewaysLost time.Time
	// These are the last times at which any part of the network was cut, a gateway was isolated or unreachable, and a daemon
	// may have been hidden from the active metaserver.
	networkCut, gatewayCut, obscured time.Time
	// These are the last times at which a disk was slow, had failed, was filled by another program, and may have been filled by
	// volumes.
	slowed, diskFailed, filled, crowded time.Time
	// These are the last times at which a disk had read errors, and at which they may have left no good copy of a block.
	readErrors, readsFailed time.Time
	// These are the last times at which etcd was slow or unavailable, at which the repository had a fault, and of a change of
	// pools or zones.
	etcdTroubled, repositoryTroubled, reconfigured time.Time
	// unmanaged is the last outage of the active metaserver, or of a gateway's connection to it.
	unmanaged outage
	// knownMembers has the chunkservers of each copyset before that outage. votersUnknown is the last time at which none of a
	// copyset's voters was among them.
	knownMembers  map[uint64][]uint64
	votersUnknown time.Time
	// active is the last active metaserver, and activeSince when it was first seen. A handover may be too short for unmanaged.
	active      *testcluster.Metaserver
	activeSince time.Time

	takeovers
	clocks
	period
}

// outage is a time in which gateways may not learn of changes.
type outage struct {
	start, end time.Time
	// checked is the time of the last update, and lasts its result.
	checked time.Time
	lasts   bool
}

// update extends the outage to the checks before and after it, because it may begin and end by itself.
func (o *outage) update(lasts bool) {
	if lasts && !o.lasts && time.Since(o.end) > pauseMax {
		o.start = o.checked
	}
	if lasts || o.lasts {
		o.end = time.Now()
	}
	o.checked = time.Now()
	o.lasts = lasts
}

// learned returns the time by which all gateways know of a change.
func (o *outage) learned(changed time.Time) time.Time {
	if changed.Before(o.start.Add(-lookEvery)) || changed.After(o.end.Add(pauseMax)) {
		return changed.Add(time.Second)
	}
	return latest(changed, o.end).Add(pauseMax)
}

// learnMembers notes whether a gateway without a metaserver may have lost track of a copyset.
func (t *truth) learnMembers(all *listing) {
	for _, c := range all.copysets {
		if !t.unmanaged.lasts {
			t.knownMembers[c.GetId()] = nil
			for _, p := range c.GetPeers() {
				t.knownMembers[c.GetId()] = append(t.knownMembers[c.GetId()], p.GetChunkserver())
			}
		}
		known := t.knownMembers[c.GetId()]
		isKnownVoter := func(p *metav1.Peer) bool {
			return p.GetRole() == metav1.PeerRole_PEER_ROLE_VOTER && slices.Contains(known, p.GetChunkserver())
		}
		mark(&t.votersUnknown, len(known) > 0 && !slices.ContainsFunc(c.GetPeers(), isKnownVoter))
	}
}

// period is the time since the cluster was last known to be complete.
type period struct {
	settled time.Time
	// slowestSync is the longest time that a sync has been made to take.
	slowestSync time.Duration
	// losses counts the disks that were destroyed, and hit has the chunkservers that had any fault.
	losses      int
	hit         map[string]bool
	replicasMin int
	// lostSoleCopy is set if a destroyed disk may have had the only current one of two replicas.
	lostSoleCopy bool
}

// disk is a disk that a chunkserver has, or once had.
type disk struct {
	// id is that of its chunkserver, or 0 if no status has shown it.
	id                    uint64
	server                *testcluster.Chunkserver
	slow, failed, full    bool
	readErrors, destroyed bool
	// failedBefore is the value of failed at the last update.
	failedBefore bool
	// These are the last times at which it was slow or failed, and at which it was full.
	faulty, filled time.Time
	// present is the last time at which it was not missing. passedOver is set if it has since been listed without any vote.
	present    time.Time
	passedOver bool
	// earlier is the last copy of it, or nil.
	earlier *testcluster.Disk
}

// blockCopy identifies the bytes of a block, whichever volumes and snapshots have them.
type blockCopy struct {
	stamp stamp
	block int
}

func newTruth(c *testcluster.Cluster) truth {
	t := truth{
		world: c, disks: map[*testcluster.Disk]*disk{}, cutOff: map[string]bool{}, saved: map[string]time.Time{}, systemDisks: map[string]bool{},
		replicas: c.Replicas(), damaged: map[blockCopy]int{}, doomed: map[blockCopy]bool{}, troubled: map[string]time.Time{},
		isolated: map[string]bool{}, unreachable: map[string]bool{}, stopped: map[string]time.Time{}, links: map[link]bool{},
	}
	t.knownMembers = map[uint64][]uint64{}
	t.doubted = map[string]bool{}
	t.trueTimes = map[int64]int64{}
	t.replicasEverMin = t.replicas
	t.beginPeriod()
	return t
}

func (t *truth) beginPeriod() {
	t.period = period{settled: time.Now(), hit: map[string]bool{}, replicasMin: t.replicas}
}

// setReplicas notes a command that may change the replica count.
func (t *truth) setReplicas(n int) {
	t.replicasMin = min(t.replicasMin, n)
	t.replicasEverMin = min(t.replicasEverMin, n)
	t.setReconfigured()
}

func (t *truth) setDrained() {
	t.drained = true
	t.reconfigured = time.Now()
}

func (t *truth) setReconfigured() {
	t.reconfigured = time.Now()
	t.changed = time.Now()
}

// tolerated returns the number of chunkservers that may fail without stopping I/O, and without a takeover.
func (t *truth) tolerated() int { return (t.replicasMin - 1) / 2 }

func (t *truth) chunkserver(name string) *testcluster.Chunkserver {
	return first(t.world.Chunkservers, func(s *testcluster.Chunkserver) bool { return s.Name == name })
}

// diskOf returns the disk that a chunkserver has now.
func (t *truth) diskOf(s *testcluster.Chunkserver) *disk {
	if t.disks[s.Disk] == nil {
		t.disks[s.Disk] = &disk{server: s}
	}
	return t.disks[s.Disk]
}

// diskWithID returns the disk with a chunkserver's id, or nil if it was destroyed.
func (t *truth) diskWithID(id uint64) *disk {
	return first(slices.Collect(maps.Values(t.disks)), func(d *disk) bool { return d.id == id && !d.destroyed })
}

// registeredDisks returns the disks whose chunkservers have an id that the test does not know yet.
func (t *truth) registeredDisks() (disks []*disk) {
	for _, s := range t.world.Chunkservers {
		if d := t.diskOf(s); d.id == 0 && s.Ready() == nil {
			disks = append(disks, d)
		}
	}
	return disks
}

// identify gives each disk the newest id at its chunkserver's address.
func (t *truth) identify(disks []*disk, status *metav1.ClusterStatusReply) {
	for _, d := range disks {
		for _, listed := range status.GetChunkservers() {
			if listed.GetAddress() == d.server.Address && listed.GetState() != metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN {
				d.id = listed.GetId()
			}
		}
	}
}

// follow notes a step that is about to run, if it is a fault or a repair.
func (t *truth) follow(words []string) {
	switch words[0] {
	case "ashlar", "on", "rate":
		return
	case "delay": // no fault
		t.delayed = true
		return
	case "cut":
		t.cut(t.world.Daemon(words[1]), t.world.Daemon(words[2]))
	case "impair":
		t.followImpair(words[1:])
	case "isolate":
		for _, name := range words[1:] {
			t.isolate(name)
		}
	case "unplug", "cut-hosts":
		t.hostsCut = t.hostsCut || words[0] == "cut-hosts"
		for _, name := range words[1:] {
			t.cutOff[name] = true
			t.unreachable[name] = true
		}
	case "add":
		t.reconfigured = time.Now()
	case "partition", "power-off", "freeze":
		for _, d := range t.world.Daemons() {
			if slices.Contains(words[1:], d.Machine.Name) {
				t.isolate(d.Name)
			}
		}
	case "heal":
		clear(t.cutOff)
		clear(t.isolated)
		clear(t.unreachable)
		clear(t.links)
		t.hostsCut = false
		t.losesPackets = false
		t.breaksPort = false
		t.halfBroken = false
		t.delayed = false
	case "system-disk":
		t.systemDisks[words[1]] = words[2] != "0"
	case "slow-etcd":
		t.slowEtcd = words[1] != "0s"
	case "disk":
		t.followDisk(t.diskOf(t.chunkserver(words[1])), words[2:])
	}
	t.changed = time.Now()
}

func (t *truth) followDisk(d *disk, fault []string) {
	switch fault[0] {
	case "slow":
		d.slow = fault[1] != "0s"
		delay, _ := time.ParseDuration(fault[1]) // the step checks it
		t.slowestSync = max(t.slowestSync, delay)
	case "fail":
		d.failed = true
	case "fail-reads":
		d.readErrors = true
	case "repair":
		d.failed = false
		d.readErrors = false
	case "zone":
		t.rezoned = true
		t.reconfigured = time.Now()
	case "fill", "unfill":
		d.full = fault[0] == "fill"
	case "lose":
		d.destroyed = true
		t.losses++
		t.lostSoleCopy = t.lostSoleCopy || !d.passedOver && t.mayBeSoleCopy(d)
	}
}

// works reports whether a daemon runs, and has its network and its disk.
func (t *truth) works(d *testcluster.Daemon) bool {
	if s := t.chunkserver(d.Name); s != nil && t.diskOf(s).failed {
		return false
	}
	return d.Running() && !t.cutOff[d.Name]
}

// working returns the daemons that work, of those whose names have a prefix.
func (t *truth) working(prefix string) []*testcluster.Daemon {
	return those(t.world.Daemons(), func(d *testcluster.Daemon) bool { return strings.HasPrefix(d.Name, prefix) && t.works(d) })
}

func (t *truth) administrable() bool {
	return t.world.Etcd.Running() && !t.cutOff["etcd"] && !t.metadataLost && len(t.working("meta-")) > 0
}

// hasMetaserver reports whether a metaserver is active, and has its network and a healthy etcd.
func (t *truth) hasMetaserver() bool {
	active := slices.ContainsFunc(t.world.Metaservers, func(m *testcluster.Metaserver) bool { return m.Active() && !t.cutOff[m.Name] })
	return active && !t.slowEtcd && t.administrable()
}

// isWhole reports whether all daemons work.
func (t *truth) isWhole() bool {
	return len(t.working("")) == len(t.world.Daemons()) && t.administrable() && !t.slowEtcd && t.losses == 0 && !recent(t.slowed) && !recent(t.filled)
}

// mark sets a time to now if a condition holds.
func mark(last *time.Time, condition bool) {
	if condition {
		*last = time.Now()
	}
}

// update notes the faults that are present now.
func (t *truth) update() {
	for _, d := range t.world.Daemons() {
		if !t.works(d) || d.Ready() != nil {
			t.troubled[d.Name] = time.Now()
		}
		if !d.Running() {
			t.stopped[d.Name] = time.Now()
		}
		if d.Err() != nil && t.chunkserver(d.Name) == nil {
			violated("work", "%s has exited: %v", d.Name, d.Err())
		}
	}
	t.updateClocks()
	t.updateNetwork()
	t.updateDisks()
	t.updateQuorum()
	mark(&t.repositoryTroubled, t.repositoryAway || t.bucketFails)
}

func (t *truth) updateNetwork() {
	serves := func(g *testcluster.Gateway) bool {
		return g.Ready() == nil && !t.isolated[g.Name] && !t.unreachable[g.Name]
	}
	gatewayCut := slices.ContainsFunc(t.world.Gateways, func(g *testcluster.Gateway) bool { return t.isolated[g.Name] || t.unreachable[g.Name] })
	gatewayAlone := slices.ContainsFunc(t.world.Gateways, func(g *testcluster.Gateway) bool { return g.Running() && t.isolated[g.Name] })

	t.unmanaged.update(!t.hasMetaserver() || gatewayAlone)
	if n := slices.IndexFunc(t.world.Metaservers, (*testcluster.Metaserver).Active); n >= 0 && t.world.Metaservers[n] != t.active {
		t.active, t.activeSince = t.world.Metaservers[n], time.Now()
	}
	mark(&t.etcdTroubled, t.slowEtcd || !t.administrable())
	mark(&t.gatewaysLost, !slices.ContainsFunc(t.world.Gateways, serves))
	mark(&t.portBroken, t.breaksPort)
	mark(&t.lossy, t.losesPackets)
	mark(&t.gatewayCut, gatewayCut)
	mark(&t.networkCut, len(t.cutOff) > 0)
	mark(&t.obscured, slices.ContainsFunc(t.world.Metaservers, func(m *testcluster.Metaserver) bool { return t.cutOff[m.Name] }))
}

func (t *truth) updateDisks() {
	unreadableDisks, newFailure := 0, false
	for _, s := range t.world.Chunkservers {
		d := t.diskOf(s)
		mark(&d.faulty, d.slow || d.failed)
		mark(&d.filled, d.full)
		mark(&t.slowed, d.slow)
		mark(&t.diskFailed, d.failed)
		newFailure = newFailure || d.failed && !d.failedBefore
		d.failedBefore = d.failed
		mark(&t.filled, d.full)
		mark(&t.readErrors, d.readErrors)
		if d.readErrors {
			unreadableDisks++
		}
		if !t.works(s.Daemon) || d.full || d.slow && t.replicasMin == 2 { // one of two that stalls is taken over
			t.hit[s.Name] = true
		}
	}
	noGoodCopy := len(t.damaged) > 0 || unreadableDisks+len(t.hit) >= t.replicasMin
	mark(&t.readsFailed, unreadableDisks > 0 && noGoodCopy)
	if newFailure && len(t.hit)+1 >= t.replicasMin { // until a write fails too, the only copy seems to have bad sectors
		t.readsFailed = time.Now().Add(time.Second)
	}
	for b, copies := range t.damaged {
		t.doomed[b] = t.doomed[b] || copies+len(t.hit) >= t.replicasMin
	}
}

// updateQuorum counts the missing zones of each pool. A destroyed disk counts until the cluster is settled.
func (t *truth) updateQuorum() {
	missing := map[string][]string{}
	present := map[string][]*testcluster.Chunkserver{}
	restarted := false
	for _, s := range t.world.Chunkservers {
		d := t.diskOf(s)
		pool := s.Config.Pool
		restarted = restarted || t.stopped[s.Name].After(t.unmanaged.start) && s.Running()
		switch {
		case s.Running() && !d.failed && !t.isolated[s.Name]:
			present[pool] = append(present[pool], s)
		case d.id != 0 && !slices.Contains(missing[pool], t.zoneOf(s)):
			missing[pool] = append(missing[pool], t.zoneOf(s))
		}
	}
	most, links := t.losses, 0
	for _, s := range t.world.Chunkservers {
		links = max(links, t.linkFaults(present[s.Config.Pool]))
		most = max(most, t.losses+len(missing[s.Config.Pool])+t.linkFaults(present[s.Config.Pool]))
	}
	waits := t.updateTakeovers()
	if t.replicasMin == 2 {
		mark(&t.quorumLost, waits || links > 0)
	} else {
		mark(&t.quorumLost, most > t.tolerated())
	}
	mark(&t.restartedAlone, t.unmanaged.lasts && restarted && (t.replicasMin == 2 || most > 0 || t.hasDataLinkFault()))
}

// zoneOf returns what fails together with a chunkserver, as far as a copyset is concerned.
func (t *truth) zoneOf(s *testcluster.Chunkserver) string {
	if t.rezoned { // a copyset may have several replicas in a zone
		return s.Name
	}
	return s.Config.Zone
}

func (l *life) damageStep(c *transcript.Call) {
	block := number(c.Args[1])
	l.recordIO()
	for _, s := range l.named(c.Args[0]).now().at(block) {
		if s == zeros || s == unreadable || block == counterBlock {
			continue
		}
		for _, name := range c.Args[2:] {
			n, err := l.chunkserver(name).Disk.Damage(s.content(block))
			if err == nil && n > 0 {
				l.damaged[blockCopy{s, block}]++
				l.count("damage")
				l.everDamaged = true
				l.note("damaged %v on %s", s, name)
			}
		}
	}
}

func (l *life) setRepositoryAway(away bool) {
	if away == l.repositoryAway {
		return
	}
	from := filepath.Join(l.script.Dir, "repository")
	to := from + "-away"
	if !away {
		from, to = to, from
	}
	if err := os.Rename(from, to); err != nil {
		l.script.TB().Fatal(err)
	}
	l.repositoryTroubled = time.Now()
	l.repositoryAway = away
	l.count("repository away")
}

func (l *life) loseMetadata(restoreFrom string) {
	l.do("wipe etcd")
	l.metadataLost = true
	l.restoreFrom = restoreFrom
}
