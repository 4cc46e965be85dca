package life

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

var faults = []move{
	{"", 1, func(g *generator) { g.withDaemon("do "+pick(g, "kill", "kill", "stop")+" %s", "") }},
	{"restarts", 3, (*generator).restart},
	{"power cuts", 2, func(g *generator) { g.step("do power-off %s", pick(g, g.cluster.Machines...).Name) }},
	{"power cuts", 1, (*generator).blackout},
	{"partitions", 2, func(g *generator) { g.step("do partition %s", pick(g, g.cluster.Machines...).Name) }},
	{"partitions", 1, func(g *generator) { g.withDaemon("do isolate %s", "") }},
	{"partitions", 1, (*generator).cutLink},
	{"partitions", 1, func(g *generator) { g.step("do heal") }},
	{"slow disks", 3, func(g *generator) { g.withDisks("do disk %s slow " + pick(g, "50ms", "500ms", "2s", "3s")) }},
	{"full disks", 2, func(g *generator) { g.withDisks("do disk %s fill") }},
	{"failed disks", 2, func(g *generator) { g.withDaemon("do disk %s fail", "chunkserver-") }},
	{"lost disks", 4, (*generator).loseDisks},
	{"damage", 2, (*generator).damage},
	{"etcd", 1, func(g *generator) { g.step("do slow-etcd %s", pick(g, "100ms", "700ms", "2s")) }},
	{"etcd", 1, func(g *generator) { g.step("do %s etcd", pick(g, "stop", "isolate")) }},
	{"metadata", 3, (*generator).wipeEtcd},
	{"schedules", 1, func(g *generator) { g.step("repository away") }},
	{"backups", 1, (*generator).restartStandby},
	{"host network", 2, (*generator).unplug},
	{"host network", 2, (*generator).cutHosts},
	{"system disks", 1, func(g *generator) {
		g.step("do system-disk %s %d", pick(g, g.cluster.Machines...).Name, pick(g, 90, 99))
	}},
	{"spoiled objects", 8, (*generator).spoil},
}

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
	saved := those(slices.Sorted(maps.Keys(g.saved)), func(file string) bool { return filepath.Dir(file) == g.script.Dir })
	g.step("lose-metadata %s", pick(g, append(saved, "")...))
}

func (g *generator) restartStandby() {
	if len(g.followed) > 0 {
		name := pick(g, "meta-1", "chunkserver-1", "worker-1")
		g.step("do on b kill %s", name)
		g.step("do on b start %s", name)
	}
}
