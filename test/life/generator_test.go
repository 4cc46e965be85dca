package life

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

// incidents is the number of incidents in a life.
const incidents = 2

// generator chooses the steps of a life. It looks at the cluster only to find names.
type generator struct {
	*life
	rnd *rand.Rand
	// features are the kinds of operations and faults that this seed uses.
	features map[string]bool
	// followed are the volumes that the standby follows. They keep their names, and are backed up together.
	followed []string
	pools    []string
	names    int
	// beforeStep is called when the script has recorded a step.
	beforeStep func()
	// failure is the violation that has ended the life.
	failure error
}

// move is an operation or a fault. Its function runs no step if it does not apply.
type move struct {
	feature string
	weight  int
	run     func(*generator)
}

// allFeatures returns the kinds of operations and faults.
func allFeatures() (all []string) {
	for _, m := range slices.Concat(operations, faults, volumeMoves) {
		if m.feature != "" && !slices.Contains(all, m.feature) {
			all = append(all, m.feature)
		}
	}
	return all
}

// featuresOf returns the features that a seed uses. With a few at a time, their rare combinations come up in short runs.
func featuresOf(seed uint64) []string {
	rnd := rand.New(rand.NewPCG(seed, 1))
	return those(allFeatures(), func(string) bool { return rnd.IntN(5) < 2 })
}

// live runs a life, and returns the first violation.
func live(s *transcript.Script, seed uint64, beforeStep func()) error {
	g := &generator{life: &life{script: s}, rnd: rand.New(rand.NewPCG(seed, 0)), features: map[string]bool{"": true}, beforeStep: beforeStep}
	for _, feature := range featuresOf(seed) {
		g.features[feature] = true
	}
	s.Comment("Seed %d: %s", seed, strings.Join(featuresOf(seed), ", "))
	g.setUp(seed)
	for range incidents {
		g.incident()
	}
	g.step("free-all")
	return g.failure
}

// step runs a step, unless one has failed. The transcript gets what has happened as comments.
func (g *generator) step(format string, args ...any) {
	if g.failure != nil {
		return
	}
	line := fmt.Sprintf(format, args...)
	// No step has output, so the transcript passes once a fault is fixed.
	g.script.Record(line)
	g.beforeStep()
	g.failure = g.script.Try(line).Err
	if g.failure != nil {
		g.note("%v", g.failure)
	}
	g.script.Comment("%s", strings.Join(g.notes, "\n"))
	g.notes = nil
}

// ashlar runs a command.
func (g *generator) ashlar(format string, args ...any) {
	timeout := "10s" // waiting takes CPU time
	if (g.slowEtcd || recent(g.slowed)) && g.chance(2) {
		timeout = "300ms" // the next step meets the command's unfinished work
	}
	g.step("do ashlar "+format+" --timeout "+timeout, args...)
}

// chance reports true once in n calls.
func (g *generator) chance(n int) bool { return g.rnd.IntN(n) == 0 }

func pick[T any](g *generator, all ...T) (one T) {
	if len(all) == 0 {
		return one
	}
	return all[g.rnd.IntN(len(all))]
}

// some returns up to n elements, in a random order.
func some[T any](g *generator, n int, all []T) []T {
	all = slices.Clone(all)
	g.rnd.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all[:min(n, len(all))]
}

func (g *generator) newName(prefix string) string {
	g.names++
	return fmt.Sprint(prefix, g.names)
}

func (g *generator) setUp(seed uint64) {
	replicas := 3
	if g.features["pool"] && g.chance(3) {
		replicas = 1
	}
	checkpoints := pick(g, "2s", "30s")
	if g.features["damage"] {
		checkpoints = "2s" // small writes reach the data file only then
	}
	g.step("life metaservers=%d chunkservers=%d gateways=%d seed=%d metaserver.replicas=%d metaserver.recover-after=%s chunkserver.checkpoint-every=%s",
		pick(g, 1, 1, 2), pick(g, 3, 3, 4), pick(g, 1, 1, 2), seed, replicas, pick(g, "20s", "10m"), checkpoints)
	if g.failure != nil {
		g.script.TB().Fatal(g.failure)
	}
	g.life = lifeOf(g.script)
	g.pools = []string{"default"}
	if g.features["moves"] && g.chance(3) {
		g.step("second-pool")
		g.pools = append(g.pools, secondPool)
	}
	for range pick(g, 1, 2) {
		g.createVolume()
	}
	for range 3 {
		g.write()
	}
	if g.features["backups"] || g.features["schedules"] {
		g.ashlar("repository add offsite $DIR/repository --key-file $DIR/key")
	}
	if g.features["schedules"] {
		g.schedule()
	}
	if g.features["backups"] && g.chance(3) {
		g.createStandby()
	}
	if g.features["damage"] {
		g.step("pause 3s")
	}
	if g.features["metadata"] {
		g.step("pause 12s") // for the first automatic metadata backup
	}
}

// incident mixes operations and faults. Hosts continue to write, and the administrator is sometimes slow.
func (g *generator) incident() {
	for range g.rnd.IntN(8) {
		g.move(operations)
	}
	g.move(volumeMoves)
	if g.chance(2) { // most disasters begin with a cluster that lacks a replica
		g.withDaemon("do kill %s", "chunkserver-")
		g.write()
	}
	for range 1 + g.rnd.IntN(3) {
		g.move(volumeMoves)
		g.move(faults)
		g.write()
		for range g.rnd.IntN(4) {
			g.move(operations)
		}
		g.wait()
	}
	for range pick(g, 0, 0, 2, 4) {
		g.step("pause 8s")
		g.step("remedy")
		g.move(operations)
		if g.chance(6) {
			g.move(faults)
		}
	}
	g.step("settle")
}

func (g *generator) wait() {
	pause := pick(g, 0, 0, 0, time.Second, 3*time.Second, 10*time.Second, 30*time.Second)
	if g.features["schedules"] && g.chance(100) {
		pause = 20 * time.Minute // for retention, and for backups to become overdue
	}
	if pause > 0 {
		g.step("pause %v", pause)
	}
}

// move runs one of the moves whose features this seed uses.
func (g *generator) move(moves []move) {
	var weighted []move
	for _, m := range moves {
		if g.features[m.feature] {
			weighted = append(weighted, slices.Repeat([]move{m}, m.weight)...)
		}
	}
	if len(weighted) > 0 && g.failure == nil {
		pick(g, weighted...).run(g)
	}
}
