package life

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

const (
	// incidents is the number of incidents in a life. A fixed seed has up to incidentsMax, until all its faults have happened.
	incidents, incidentsMax = 2, 8
	// outdatedRestoresMax limits the further incidents of a seed with metadata restores, until one has met a change.
	outdatedRestoresMax = 3
	// faultShares is the number of seeds, from 1 on, that share all kinds of faults among them. The next as many do so with
	// two replicas.
	faultShares = 8
	fixedSeeds  = 2 * faultShares
)

// generator chooses the steps of a life. It looks at the cluster only to find names.
type generator struct {
	*life
	rnd *rand.Rand
	// features are the kinds of operations and faults that this seed uses.
	features map[string]bool
	// due are the faults that a fixed seed has to draw.
	due []fault
	// followed are the volumes that the standby follows. They keep their names, and are backed up together.
	followed []string
	pools    []string
	names    int
	// beforeSecondPool is the last metadata backup that knows nothing of the second pool, or empty.
	beforeSecondPool string
	// beforeStep is called when the script has recorded a step.
	beforeStep func()
	// failure is the violation that has ended the life.
	failure error
}

// move is an operation. Its function runs no step if it does not apply.
type move struct {
	feature string
	weight  int
	run     func(*generator)
}

func splitFeatures(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}

// allFeatures returns the groups of operations and faults.
func allFeatures() (all []string) {
	for _, m := range slices.Concat(operations, volumeMoves) {
		all = append(all, splitFeatures(m.feature)...)
	}
	for _, f := range faults {
		all = append(all, f.needs()...)
	}
	return slices.Compact(slices.Sorted(slices.Values(all)))
}

// dueFaults returns the share of a fixed seed, and nothing for other seeds.
func dueFaults(seed uint64) (due []fault) {
	if seed == timeSeedWithThreeReplicas || seed == timeSeedWithTwoReplicas {
		return timeFaults
	}
	for n, f := range faults {
		if seed <= fixedSeeds && uint64(n%faultShares) == (seed-1)%faultShares {
			due = append(due, f)
		}
	}
	return due
}

// featuresOf returns the features that a seed uses. With a few at a time, their rare combinations come up in short runs.
func featuresOf(seed uint64) []string {
	rnd := rand.New(rand.NewPCG(seed, 1))
	features := those(allFeatures(), func(feature string) bool {
		drawn := rnd.IntN(5) < 2
		return drawn || slices.ContainsFunc(dueFaults(seed), func(f fault) bool { return slices.Contains(f.needs(), feature) })
	})
	if hasTwoReplicas(seed) {
		features = append(features, twoReplicas)
	}
	if hasWrongTimes(seed) {
		features = slices.Compact(slices.Sorted(slices.Values(append(features, wrongTimes, "backups", "schedules"))))
	}
	return features
}

// live runs a life, and returns the first violation.
func live(s *transcript.Script, seed uint64, beforeStep func()) error {
	g := &generator{
		life: &life{script: s}, rnd: rand.New(rand.NewPCG(seed, 0)), features: map[string]bool{"": true}, due: dueFaults(seed), beforeStep: beforeStep,
	}
	for _, feature := range featuresOf(seed) {
		g.features[feature] = true
	}
	s.Comment("Seed %d: %s", seed, strings.Join(featuresOf(seed), ", "))
	g.setUp(seed)
	for n := 0; n < incidents || n < incidentsMax && len(g.owed()) > 0; n++ {
		g.incident()
	}
	for n := 0; n < outdatedRestoresMax && g.features["metadata"] && g.counts[outdatedRestore] == 0; n++ {
		g.restoreOutdatedMetadata()
	}
	g.step("free-all")
	return g.failure
}

// owed returns the due faults that have not happened yet.
func (g *generator) owed() []fault {
	return those(g.due, func(f fault) bool { return g.counts[f.kind] == 0 })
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
	if g.features["pool"] && len(g.due) == 0 && !g.features[twoReplicas] && g.chance(3) {
		replicas = 1
	}
	checkpoints := pick(g, "2s", "30s")
	if g.features["damage"] {
		checkpoints = "2s" // small writes reach the data file only then
	}
	layout := fmt.Sprintf("metaservers=%d chunkservers=%d", pick(g, 1, 1, 2), pick(g, 3, 3, 4))
	if g.features[wrongTimes] && g.chance(2) {
		layout = "metaservers=3 chunkservers=3"
	}
	if g.features[twoReplicas] {
		const withWitness = "metaservers=3 chunkservers=2"
		layout = "two-replicas " + pick(g, withWitness, withWitness, layout)
	}
	g.step("life %s gateways=2 seed=%d metaserver.replicas=%d metaserver.recover-after=%s chunkserver.checkpoint-every=%s%s",
		layout, seed, replicas, pick(g, "20s", "10m"), checkpoints, when(g.features["small disks"], smallDisks))
	if g.failure != nil {
		g.script.TB().Fatal(g.failure)
	}
	g.life = lifeOf(g.script)
	g.pools = []string{"default"}
	if g.features[weakLinks] {
		g.step("multipath")
		g.step("do rate %d", pick(g, 100, 1000))
	}
	for range pick(g, 1, 2) {
		g.createVolume()
	}
	for range 3 {
		g.write()
	}
	if g.features["backups"] || g.features["schedules"] {
		g.addRepository()
	}
	if g.features["schedules"] {
		g.schedule()
	}
	if g.features["backups"] && g.features["standby"] {
		g.createStandby()
	}
	if g.features["damage"] {
		g.step("pause 3s")
	}
	if g.features["metadata"] {
		g.createGroup()
		g.step("pause 12s") // for the first automatic metadata backup
	}
}

// incident mixes operations and faults. Hosts continue to write, and the administrator is sometimes slow.
func (g *generator) incident() {
	for range g.rnd.IntN(8) {
		g.move(operations)
	}
	g.move(volumeMoves)
	if len(g.owed()) == 0 && g.chance(2) { // most disasters begin with a cluster that lacks a replica
		g.withDaemon("do kill %s", "chunkserver-")
		g.write()
	}
	for range 1 + g.rnd.IntN(3) {
		g.move(volumeMoves)
		g.fault()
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
			g.fault()
		}
	}
	g.step("settle")
	g.deleteLargeVolumes()
}

// fault runs one of the faults that the seed still owes, or else any that its features allow.
func (g *generator) fault() {
	weighted := g.owed()
	if len(weighted) == 0 {
		for _, f := range slices.Concat(faults, timeFaults) {
			if !slices.ContainsFunc(f.needs(), func(feature string) bool { return !g.features[feature] }) {
				weighted = append(weighted, slices.Repeat([]fault{f}, f.weight)...)
			}
		}
	}
	if g.failure == nil {
		pick(g, weighted...).run(g)
	}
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
