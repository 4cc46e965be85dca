package life

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
)

// secondPool is the name of the pool that some seeds with moves have besides the default one.
const secondPool = "second"

// volumeMoves run right before a fault, so that it meets them.
var volumeMoves = []move{
	{"moves", 6, (*generator).moveVolume},
	{"moves", 1, (*generator).cancelMove},
	{"moves", 2, (*generator).failOverDuringMove},
	{"moves", 2, (*generator).loseResponse},
	{"moves", 5, (*generator).moveToNewPool},
}

// addSecondPool waits until the pool has its copysets, as the start of the cluster does for the default one.
func (l *life) addSecondPool() {
	if l.cluster.Replicas() == 2 {
		l.run("ashlar pool create %s --replicas 2", secondPool)
	}
	for _, m := range l.cluster.Machines[:3] {
		if !m.Witness {
			l.script.Try(fmt.Sprintf("add disk %s pool=%s capacity-bytes=%d", m.Name, secondPool, 1<<30))
		}
	}
	l.setReconfigured()
	l.await("work", workMax, func() error { return l.script.Try("ashlar copyset list | grep " + secondPool).Err })
	l.pause(steady)
	l.count("second pool")
}

// addSecondPool leaves a metadata backup that knows nothing of the pool. It reports whether it has added the pool.
func (g *generator) addSecondPool() bool {
	if len(g.pools) > 1 || !g.isWhole() {
		return false
	}
	if g.features["metadata"] {
		g.beforeSecondPool = "$DIR/" + g.newName("metadata")
		g.ashlar("metadata backup %s", g.beforeSecondPool)
	}
	g.step("second-pool")
	g.pools = append(g.pools, secondPool)
	return true
}

// moveToNewPool sometimes loses the metadata soon afterwards, while most backups are older than the pool.
func (g *generator) moveToNewPool() {
	v := g.someVolume()
	if v == nil || !g.addSecondPool() {
		return
	}
	g.ashlar("volume move %s --pool %s", v.GetName(), secondPool)
	g.step("pause 3s")
	if g.features["metadata"] && g.chance(2) {
		g.wipeEtcd()
	}
}

// moveVolume starts a move, and lets the host work for a part of it.
func (g *generator) moveVolume() {
	v := g.someVolume()
	if v == nil {
		return
	}
	if !g.chance(4) { // otherwise copying takes no virtual time
		g.step("latency %s", pick(g, "2ms", "10ms", "30ms"))
	}
	g.ashlar("volume move %s --pool %s", v.GetName(), pick(g, g.pools...))
	if g.features["metadata"] && g.chance(2) {
		g.ashlar("metadata backup $DIR/%s", g.newName("metadata"))
	}
	if g.chance(3) {
		g.move(operations)
	}
	g.step("io burst %s %d %d", v.GetName(), g.rnd.IntN(1000), g.rnd.IntN(pick(g, 4, 16, 48)))
}

func (g *generator) cancelMove() {
	g.moveVolume()
	if v := pick(g, those(g.seen.volumes, isMoving)...); v != nil {
		g.ashlar("volume move %s --cancel", v.GetName())
	}
}

// failOverDuringMove restarts the metaservers, one of which does the copying.
func (g *generator) failOverDuringMove() {
	g.moveVolume()
	for _, d := range g.working("meta-") {
		g.step("do %s %s", pick(g, "kill", "kill", "stop"), d.Name)
		g.step("do start %s", d.Name)
	}
}

func isMoving(v *metav1.Volume) bool { return adminapi.Moving(v.GetMove()) }

// setLatency gives the syncs of all healthy disks a duration. That is no fault, so it excuses nothing.
func (l *life) setLatency(d time.Duration) {
	for _, s := range l.cluster.Chunkservers {
		if !l.diskOf(s).slow {
			s.Disk.SetSyncDelay(d)
		}
	}
}

// learnMove follows the moves of a volume from one listing to the next.
func (m *model) learnMove(v *volume, listed *metav1.Volume) {
	if v.listed != nil && listed.GetCopyId() != v.listed.GetCopyId() {
		v.moved = time.Now()
		v.reshaped = time.Now()
	}
	now := listed.GetMove()
	before := v.listed.GetMove()
	if isMoving(listed) || now.GetId() == before.GetId() && now.GetState() == before.GetState() {
		return
	}
	switch now.GetState() {
	case metav1.MoveState_MOVE_STATE_DONE:
		m.moveCounts["done"]++
		if v.listed.GetPool() != now.GetPool() {
			m.moveCounts["done to another pool"]++
		}
		if listed.GetPool() != now.GetPool() {
			violated("work", "volume %s has moved to pool %s, but is in pool %s", v.name(), now.GetPool(), listed.GetPool())
		}
	case metav1.MoveState_MOVE_STATE_CANCELED:
		m.moveCounts["canceled"]++
	case metav1.MoveState_MOVE_STATE_FAILED:
		m.moveCounts["failed"]++
		gaveWay := strings.Contains(now.GetError(), "% full") && m.everFull
		if !m.salvaged && !m.restored && !m.everDamaged && !gaveWay {
			violated("work", "the move of volume %s has failed without a salvage, a metadata restore, damage or a full disk: %s", v.name(), now.GetError())
		}
	}
}

// countOverlap counts a fault or a recovery that meets a running move.
func (l *life) countOverlap(words []string) {
	if !slices.ContainsFunc(l.seen.volumes, isMoving) {
		return
	}
	switch words[0] {
	case "kill", "stop", "wipe":
		daemon, _, _ := strings.Cut(words[1], "-")
		l.moveCounts["at "+words[0]+" "+daemon]++
	case "power-off", "partition", "isolate", "cut", "impair", "outage", "unplug", "cut-hosts":
		l.moveCounts["at "+words[0]]++
	case "disk":
		l.moveCounts["at disk "+words[2]]++
	case "ashlar":
		if words[2] == "salvage" || words[1] == "metadata" || words[1] == "recover" {
			l.moveCounts["at "+kindOf(words)]++
		}
	}
}

// moveSummary says how the moves have ended, and what they have met. It is empty if there were none.
func (m *model) moveSummary() string {
	var counts []string
	for _, name := range slices.Sorted(maps.Keys(m.moveCounts)) {
		counts = append(counts, fmt.Sprint(m.moveCounts[name], " ", name))
	}
	if len(counts) == 0 {
		return ""
	}
	return "; moves: " + strings.Join(counts, ", ")
}
