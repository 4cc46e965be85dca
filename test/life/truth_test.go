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
	// cutOff has the daemons, and etcd, that have lost a part of their network.
	cutOff                   map[string]bool
	slowEtcd, repositoryAway bool
	// spoiled is set once an object of the repository has been damaged.
	spoiled bool
	// hostsCut is set while the packets between the hosts and a gateway are dropped.
	hostsCut bool
	// systemDisks has the machines whose system disks were ever filled. The value is true while they are.
	systemDisks map[string]bool
	// metadataLost is set from the loss of etcd's data until the restore. restoreFrom is the file for that, or empty.
	metadataLost bool
	restoreFrom  string
	// saved has the time of each metadata backup, by its file name.
	saved    map[string]time.Time
	replicas int
	// damaged counts the damaged copies of blocks. doomed has the blocks that may have been left without a good copy.
	damaged map[blockCopy]int
	doomed  map[blockCopy]bool

	// troubled has the last time at which each daemon had a fault, or was still starting.
	troubled map[string]time.Time
	// changed is the time of the last step that was a fault or a repair.
	changed time.Time
	// These are the last times of faults that may stop I/O, that may hide a daemon from the active metaserver, and of a
	// slow disk.
	hampered, obscured, slowed time.Time
	// These are the last times at which etcd was slow or unavailable, and at which a part of the network was cut.
	etcdTroubled, networkCut time.Time

	period
}

// period is the time since the cluster was last known to be complete.
type period struct {
	settled time.Time
	// disturbed is set after a change of the pool, or another fault than the outage of a daemon.
	disturbed bool
	// losses counts the disks that were destroyed, and hit has the chunkservers that had any fault.
	losses      int
	hit         map[string]bool
	replicasMin int
}

// disk is a disk that a chunkserver has, or once had.
type disk struct {
	// id is that of its chunkserver, or 0 if no status has shown it.
	id                 uint64
	server             *testcluster.Chunkserver
	slow, failed, full bool
	destroyed          bool
	// These are the last times at which it was slow or failed, and at which it was full.
	faulty, filled time.Time
}

// blockCopy identifies the bytes of a block, whichever volumes and snapshots have them.
type blockCopy struct {
	stamp stamp
	block int
}

func newTruth(c *testcluster.Cluster) truth {
	t := truth{
		world: c, disks: map[*testcluster.Disk]*disk{}, cutOff: map[string]bool{}, saved: map[string]time.Time{}, systemDisks: map[string]bool{},
		replicas: c.Metaservers[0].Config.Replicas, damaged: map[blockCopy]int{}, doomed: map[blockCopy]bool{}, troubled: map[string]time.Time{},
	}
	t.beginPeriod()
	return t
}

func (t *truth) beginPeriod() {
	t.period = period{settled: time.Now(), hit: map[string]bool{}, replicasMin: t.replicas}
}

// setReplicas notes a command that may change the replica count.
func (t *truth) setReplicas(n int) {
	t.replicasMin = min(t.replicasMin, n)
	t.disturbed = true
	t.changed = time.Now()
}

// tolerated returns the number of chunkservers that may fail without stopping I/O.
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
	case "ashlar", "on":
		return
	case "isolate", "cut", "unplug", "cut-hosts":
		t.hostsCut = t.hostsCut || words[0] == "cut-hosts"
		for _, name := range words[1:] {
			t.cutOff[name] = true
		}
	case "partition", "power-off":
		for _, d := range t.world.Daemons() {
			if slices.Contains(words[1:], d.Machine.Name) {
				t.cutOff[d.Name] = true
			}
		}
	case "heal":
		clear(t.cutOff)
		t.hostsCut = false
	case "system-disk":
		t.systemDisks[words[1]] = words[2] != "0"
	case "slow-etcd":
		t.slowEtcd = words[1] != "0s"
	case "disk":
		t.followDisk(t.diskOf(t.chunkserver(words[1])), words[2:])
	}
	t.disturbed = t.disturbed || !slices.Contains([]string{"kill", "stop", "start", "isolate", "power-off", "heal"}, words[0])
	t.changed = time.Now()
}

func (t *truth) followDisk(d *disk, fault []string) {
	switch fault[0] {
	case "slow":
		d.slow = fault[1] != "0s"
	case "fail", "repair":
		d.failed = fault[0] == "fail"
	case "fill", "unfill":
		d.full = fault[0] == "fill"
	case "lose":
		d.destroyed = true
		t.losses++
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

// update notes the faults that are present now.
func (t *truth) update() {
	now := time.Now()
	for _, d := range t.world.Daemons() {
		if !t.works(d) || d.Ready() != nil {
			t.troubled[d.Name] = now
		}
		if d.Err() != nil && t.chunkserver(d.Name) == nil {
			violated("work", "%s has exited: %v", d.Name, d.Err())
		}
	}
	missing := t.losses
	full := false
	for _, s := range t.world.Chunkservers {
		d := t.diskOf(s)
		full = full || d.full
		if d.slow {
			t.slowed = now
		}
		if d.slow || d.failed {
			d.faulty = now
		}
		if d.full {
			d.filled = now
		}
		if !t.works(s.Daemon) && d.id != 0 {
			missing++
		}
		if !t.works(s.Daemon) || d.full {
			t.hit[s.Name] = true
		}
	}
	if missing > t.tolerated() || full || !t.administrable() || len(t.working("gateway-")) == 0 {
		t.hampered = now
	}
	if t.slowEtcd || !t.administrable() {
		t.etcdTroubled = now
	}
	if len(t.cutOff) > 0 {
		t.networkCut = now
	}
	if slices.ContainsFunc(t.world.Metaservers, func(m *testcluster.Metaserver) bool { return t.cutOff[m.Name] }) {
		t.obscured = now
	}
	for b, copies := range t.damaged {
		t.doomed[b] = t.doomed[b] || copies+len(t.hit) >= t.replicasMin
	}
}

func (l *life) damageStep(c *transcript.Call) {
	block := number(c.Args[1])
	for _, s := range l.named(c.Args[0]).now()[block] {
		if s == zeros || s == unreadable {
			continue
		}
		for _, name := range c.Args[2:] {
			n, err := l.chunkserver(name).Disk.Damage(s.content(block))
			if err == nil && n > 0 {
				l.damaged[blockCopy{s, block}]++
				l.disturbed = true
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
	l.repositoryAway = away
	l.disturbed = true
}

func (l *life) loseMetadata(restoreFrom string) {
	l.do("wipe etcd")
	l.metadataLost = true
	l.restoreFrom = restoreFrom
}
