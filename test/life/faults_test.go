package life

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// fault is a kind of fault that the generator can draw.
type fault struct {
	// kind is what life.count gets once the fault has really happened.
	kind string
	// features are those that a seed needs for it, separated by commas.
	features string
	weight   int
	run      func(*generator)
}

var faults = []fault{
	{"kill", "", 1, func(g *generator) { g.withDaemon("do kill %s", "") }},
	{"stop", "restarts", 1, func(g *generator) { g.withDaemon("do stop %s", "") }},
	{"start", "restarts", 3, (*generator).restart},
	{"power-off", "power cuts", 2, func(g *generator) { g.step("do power-off %s", pick(g, g.cluster.Machines...).Name) }},
	{"kill all", "power cuts", 1, (*generator).blackout},
	{"partition", "partitions", 2, func(g *generator) { g.step("do partition %s", pick(g, g.cluster.Machines...).Name) }},
	{"isolate", "partitions", 1, func(g *generator) { g.withDaemon("do isolate %s", "") }},
	{"cut", "partitions", 1, (*generator).cutLink},
	{"heal", "partitions", 1, func(g *generator) { g.step("do heal") }},
	{"disk slow", "slow disks", 3, func(g *generator) { g.withDisks("do disk %s slow " + pick(g, "50ms", "500ms", "2s", "3s")) }},
	{"disk fill", "full disks", 2, func(g *generator) { g.withDisks("do disk %s fill") }},
	{"pool filled by a host", "small disks", 6, (*generator).fillPool},
	{"disk fail", "failed disks", 2, func(g *generator) { g.withDaemon("do disk %s fail", "chunkserver-") }},
	{"disk fail-reads", "read errors", 3, (*generator).failReads},
	{"disk lose", "lost disks", 4, (*generator).loseDisks},
	{"disk zone", "pool", 2, (*generator).changeZone},
	{"add disk", "pool", 1, (*generator).addDisk},
	{"damage", "damage", 2, (*generator).damage},
	{"slow-etcd", "etcd", 1, func(g *generator) { g.step("do slow-etcd %s", pick(g, "100ms", "700ms", "2s")) }},
	{"stop etcd", "etcd", 1, func(g *generator) { g.step("do stop etcd") }},
	{"isolate etcd", "etcd", 1, func(g *generator) { g.step("do isolate etcd") }},
	{"metadata restore", "metadata", 6, (*generator).wipeEtcd},
	{"repository away", "schedules", 1, func(g *generator) { g.step("repository away") }},
	{"failed bucket request", "backups,bucket", 4, (*generator).failRequests},
	{"kill at the standby", "backups,standby", 1, (*generator).restartStandby},
	{"spoil", "backups,spoiled objects", 8, (*generator).spoil},
	{"unplug", "host network", 2, (*generator).unplug},
	{"cut-hosts", "host network", 2, (*generator).cutHosts},
	{"retry of COMPARE AND WRITE", "host network", 3, (*generator).loseResponse},
	{"fence unbind", "fencing", 2, func(g *generator) { g.fence("unbind") }},
	{"fence " + opPreempt, "fencing", 2, func(g *generator) { g.fence(opPreempt) }},
	{"fence " + opAbort, "fencing", 1, func(g *generator) { g.fence(opAbort) }},
	{"system-disk", "system disks", 1, func(g *generator) {
		g.step("do system-disk %s %d", pick(g, g.cluster.Machines...).Name, pick(g, 90, 99))
	}},
	{"impair machine", weakLinks, 8, (*generator).impairMachine},
	{"impair pair", weakLinks, 6, (*generator).impairPair},
	{"outage", weakLinks, 6, (*generator).outage},
}

func (f fault) needs() []string { return splitFeatures(f.features) }

// withDaemon chooses a working daemon whose name has a prefix.
func (g *generator) withDaemon(format, prefix string) {
	if d := pick(g, g.working(prefix)...); d != nil {
		g.step(format, d.Name)
	}
}

// someChunkservers returns one, two or all working chunkservers, since disks often share their fate.
func (g *generator) someChunkservers() (names []string) {
	for _, d := range some(g, pick(g, 1, 2, chunkserversMax), g.working("chunkserver-")) {
		names = append(names, d.Name)
	}
	return names
}

func (g *generator) withDisks(format string) {
	for _, name := range g.someChunkservers() {
		g.step(format, name)
	}
}

func (g *generator) restart() {
	if d := pick(g, g.working("")...); d != nil {
		g.step("do kill %s", d.Name)
		g.step("pause %s", pick(g, "10ms", "1s", "6s"))
		g.step("do start %s", d.Name)
	}
}

// blackout cuts the power of everything that runs, and restores it.
func (g *generator) blackout() {
	var names []string
	for _, d := range those(g.cluster.Daemons(), (*testcluster.Daemon).Running) {
		names = append(names, d.Name)
	}
	g.step("do kill etcd %s", strings.Join(names, " "))
	g.step("do start etcd %s", strings.Join(names, " "))
}

func (g *generator) cutLink() {
	if ends := some(g, 2, g.working("")); len(ends) == 2 {
		g.step("do cut %s %s", ends[0].Name, ends[1].Name)
	}
}

// unplug takes the link from one gateway, or from all, as the failure of a switch does.
func (g *generator) unplug() {
	for _, d := range some(g, pick(g, 1, 2), g.working("gateway-")) {
		g.step("do unplug %s", d.Name)
	}
}

// cutHosts leaves the hosts another gateway. The cluster cannot notice a host that has no session and reaches none.
func (g *generator) cutHosts() {
	if gateways := g.working("gateway-"); len(gateways) > 1 {
		g.step("do cut-hosts %s", pick(g, gateways...).Name)
		g.step("pause %s", pick(g, "1s", "15s", "2m")) // a session times out after 95 s
	}
}

// loseResponse takes a host's path while its COMPARE AND WRITE is in flight. The volume may move before the retry.
func (g *generator) loseResponse() {
	listed := g.someVolume()
	if listed == nil || len(g.working("gateway-")) < 2 {
		return
	}
	v := g.volumes[listed.GetId()]
	h := pick(g, v.hosts[:]...)
	g.step("latency 30ms")
	g.step("lock %s %s", v.name(), h.name)
	g.step("do %s %s", pick(g, "cut-hosts", "cut-hosts", "kill"), g.gatewayOf(v, h).Name)
	if g.features["moves"] {
		g.ashlar("volume move %s --pool %s", v.name(), pick(g, g.pools...))
	}
	g.step("pause %s", pick(g, "3s", "40s"))
}

// cutFromMetaservers leaves a daemon all its other links.
func (g *generator) cutFromMetaservers(name string) {
	for _, m := range g.cluster.Metaservers {
		g.step("do cut %s %s", name, m.Name)
	}
}

// failReads lets disks fail their reads for a moment, as after a link reset, while something copies their data.
func (g *generator) failReads() {
	names := g.someChunkservers()
	for _, name := range names {
		g.step("do disk %s fail-reads", name)
	}
	pick(g, (*generator).drain, (*generator).addDisk, (*generator).moveVolume, (*generator).restart)(g)
	g.io(opRead)
	g.step("pause %s", pick(g, "2s", "10s"))
	for _, name := range names {
		g.step("do disk %s repair", name)
	}
}

// changeZone moves a disk to the zone of another machine, or to a new one.
func (g *generator) changeZone() {
	zone := pick(g, pick(g, g.cluster.Machines...).Zone, g.newName("rack-"))
	if d := pick(g, g.working("chunkserver-")...); d != nil {
		g.step("do stop %s", d.Name)
		g.step("do disk %s zone %s", d.Name, zone)
	}
}

func (g *generator) loseDisks() {
	for _, d := range some(g, pick(g, 1, 2, 2), g.working("chunkserver-")) {
		g.step("do disk %s lose", d.Name)
		if g.chance(3) {
			g.step("do start %s", d.Name)
		}
	}
}

// damage chooses a block that has data.
func (g *generator) damage() {
	listed := g.someVolume()
	names := g.someChunkservers()
	if listed == nil || len(names) == 0 {
		return
	}
	var written []int
	for block, stamps := range g.volumes[listed.GetId()].now() {
		if !slices.Contains(stamps, zeros) {
			written = append(written, block)
		}
	}
	g.step("damage %s %d %s", listed.GetName(), pick(g, written...), strings.Join(names, " "))
}

// wipeEtcd also chooses the metadata backup that will be restored.
func (g *generator) wipeEtcd() {
	if !g.metadataLost && g.chance(4) { // the copysets may lack the last changes
		g.changeAndLoseMetadata(pick(g, 10*time.Millisecond, describeMax+time.Second))
		return
	}
	saved := those(slices.Sorted(maps.Keys(g.saved)), func(file string) bool { return filepath.Dir(file) == g.script.Dir })
	file := pick(g, append(saved, "")...)
	if g.beforeSecondPool != "" && g.chance(2) {
		file = g.beforeSecondPool
	}
	g.wipeEtcdFor(file)
}

// wipeEtcdFor lets the administrator restore a file. Often a disk of the newest pool does not report afterwards.
func (g *generator) wipeEtcdFor(file string) {
	if !g.chance(3) {
		newest := g.cluster.Chunkservers[max(0, len(g.cluster.Chunkservers)-3):]
		g.cutFromMetaservers(pick(g, newest...).Name)
	}
	g.step("lose-metadata %s", file)
}

func (g *generator) restartStandby() {
	if len(g.followed) > 0 {
		name := pick(g, "meta-1", "chunkserver-1", "worker-1")
		g.step("do on b kill %s", name)
		g.step("do on b start %s", name)
	}
}
