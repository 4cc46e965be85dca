package life

import (
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// wrongTimes is the feature of the seeds in which clocks are stepped, and machines are paused or restored to an earlier state.
const wrongTimes = "wrong times"

// The seeds from firstTimeSeed to lastTimeSeed have wrongTimes. Two of them are fixed seeds, which draw each of timeFaults.
const (
	firstTimeSeed, lastTimeSeed                        = fixedSeeds + 1, 99
	timeSeedWithTwoReplicas, timeSeedWithThreeReplicas = 18, 21
)

// hasWrongTimes uses random numbers of its own, so that it changes no other feature of a seed.
func hasWrongTimes(seed uint64) bool {
	if seed < firstDrawnSeed {
		return firstTimeSeed <= seed && seed <= lastTimeSeed
	}
	return rand.New(rand.NewPCG(seed, 3)).IntN(4) == 0
}

// timeFaults are the further faults of the seeds with wrongTimes.
var timeFaults = []fault{
	{"clock of a machine", wrongTimes, 12, (*generator).stepOneClock},
	{"clock of all", wrongTimes, 12, (*generator).stepAllClocks},
	{"freeze", wrongTimes, 8, (*generator).freezeMachine},
	{"revert", wrongTimes, 8, (*generator).revertMachine},
}

// drawStep returns how far a wrong clock is ahead. The milliseconds keep the times of different clocks apart.
func (g *generator) drawStep() time.Duration {
	const day = 24 * time.Hour
	size := pick(g, 11*time.Minute, 3*time.Hour, 3*day, 120*day, 800*day) + time.Duration(1+g.rnd.IntN(59_999))*time.Millisecond
	return pick(g, size, -size)
}

func (g *generator) stepOneClock() {
	m := pick(g, g.cluster.Machines...)
	if g.active != nil && g.chance(2) {
		m = g.active.Machine
	}
	g.underWrongClock(m.Name)
	if g.isWhole() && len(g.cluster.Metaservers) > 1 { // long enough for checkActiveClock
		name := g.active.Machine.Name
		g.step("do clock %s %v", name, g.drawStep())
		g.step("pause %v", noticeMax+lookEvery)
	}
}

func (g *generator) stepAllClocks() { g.underWrongClock("all") }

// underWrongClock makes backups before, under and after a wrong time. Half of the clocks stay wrong until the next settle.
func (g *generator) underWrongClock(machine string) {
	g.step("expire-token")
	g.backUp()
	g.step("do clock %s %v", machine, g.drawStep())
	g.write()
	g.step("pause %s", pick(g, "2s", "40s"))
	g.backUp()
	if g.chance(2) {
		g.step("do clock %s 0s", machine)
		g.write()
		g.step("pause 5s")
		g.backUp()
	}
}

// clocks is the part of truth that has the machines' wall clocks.
type clocks struct {
	// epochs has each time for which a machine's clock was ahead by a constant amount.
	epochs []*epoch
	// trueTimes has the results of trueTime, which must not change.
	trueTimes map[int64]int64
	// stepped is the time of the last step, and differed the last time at which two clocks did.
	stepped, differed time.Time
	// expiredTokens has the clients whose tokens were refused in a cluster without faults.
	expiredTokens []*metaclient.Client
	// rescheduled is the last time at which a command may have caused a scheduled snapshot, or deleted one.
	rescheduled time.Time
}

type epoch struct {
	machine    *testcluster.Machine
	ahead      time.Duration
	start, end time.Time
}

// updateClocks notes the steps since the last call.
func (t *truth) updateClocks() {
	for _, m := range t.world.Machines {
		last := first(t.epochs, func(e *epoch) bool { return e.machine == m && e.end.Equal(never) })
		switch {
		case last == nil:
			t.epochs = append(t.epochs, &epoch{machine: m, ahead: m.ClockAhead(), end: never})
		case last.ahead != m.ClockAhead():
			last.end, t.stepped = time.Now(), time.Now()
			t.epochs = append(t.epochs, &epoch{m, m.ClockAhead(), time.Now().Add(-time.Second), never})
		}
		mark(&t.differed, m.ClockAhead() != t.world.Machines[0].ClockAhead())
	}
}

// trueTime returns when a metaserver's clock has shown a time, both in Unix milliseconds. Of several instants it takes the last,
// because the test looks at the cluster more often than a clock repeats itself.
func (t *truth) trueTime(shown int64) int64 {
	if known, ok := t.trueTimes[shown]; ok {
		return known
	}
	if t.stepped.IsZero() || shown == 0 {
		return shown
	}

	var last time.Time
	for _, e := range t.epochs {
		at := time.UnixMilli(shown).Add(-e.ahead)
		if hasMetaserver(e.machine) && at.After(e.start) && !at.After(e.end) && !at.After(time.Now()) {
			last = latest(last, at)
		}
	}
	if last.IsZero() {
		violated("data", "no metaserver's clock has shown %v", time.UnixMilli(shown).UTC())
	}
	t.trueTimes[shown] = last.UnixMilli()
	return last.UnixMilli()
}

func hasMetaserver(m *testcluster.Machine) bool {
	return slices.ContainsFunc(m.Daemons, func(d *testcluster.Daemon) bool { return strings.HasPrefix(d.Name, "meta-") })
}

// hadClockMonthsOff reports whether a clock was so wrong since the last settle that certificates seem to expire.
func (t *truth) hadClockMonthsOff() bool {
	return slices.ContainsFunc(t.epochs, func(e *epoch) bool { return e.ahead.Abs() > 300*24*time.Hour && e.end.After(t.settled) })
}

// correctTimes replaces the times in a listing by the true ones, which the model needs.
func (t *truth) correctTimes(all *listing) {
	correct := func(unixMs *int64) {
		shown := *unixMs
		*unixMs = t.trueTime(shown)
		t.trueTimes[shown] = *unixMs
	}
	for _, v := range slices.Concat(all.volumes, all.trash) {
		correct(&v.CreatedUnixMs)
	}
	for _, s := range all.snapshots {
		correct(&s.CreatedUnixMs)
	}
	for _, b := range all.backups {
		correct(&b.TakenUnixMs)
	}
}

// correctClocks sets all clocks right, and reports whether one was wrong.
func (l *life) correctClocks(why string) bool {
	wrong := slices.ContainsFunc(l.cluster.Machines, func(m *testcluster.Machine) bool { return m.ClockAhead() != 0 })
	return wrong && l.act(why, "clock all 0s")
}

// checkTimes checks what wrong clocks must not change.
func (l *life) checkTimes(before, now *listing) {
	if l.stepped.IsZero() {
		return
	}
	l.checkActiveClock()
	l.checkExpiredTokens()
	l.checkNothingExpiredEarly(before, now)
}

// checkActiveClock checks that the active metaserver has the time of most machines, if a standby has.
func (l *life) checkActiveClock() {
	isDisputed := func(m *testcluster.Metaserver) bool {
		others := those(l.cluster.Machines, func(other *testcluster.Machine) bool {
			return (other.ClockAhead() - m.Machine.ClockAhead()).Abs() > time.Minute
		})
		return 2*len(others) > len(l.cluster.Machines)
	}
	calm := l.isWhole() && !recent(l.changed) && !recent(l.networkCut)
	if calm && isDisputed(l.active) && len(those(l.cluster.Metaservers, isDisputed)) < len(l.cluster.Metaservers) {
		violated("status", "%s stays active, although its clock is wrong by %v", l.active.Name, l.active.Machine.ClockAhead())
	}
}

// expireToken lets a user's token expire, if the cluster has no fault.
func (l *life) expireToken() {
	ctx, cancel := l.within(listMax)
	defer cancel()
	name := fmt.Sprint("user-", l.counts["expire-token"])
	l.count("expire-token")
	created, err := l.cluster.Client.Trust().CreateUser(ctx, &metav1.CreateUserRequest{Name: name, Role: "viewer", ValidSeconds: 1})
	if err != nil {
		l.note("cannot create a user: %v", err)
		return
	}
	invitation, err := trust.ParseInvitation(created.GetInvitation())
	if err != nil {
		l.script.TB().Fatal(err)
	}

	l.pause(steady)
	if l.isWhole() && !recent(l.unmanaged.end) && !recent(l.stepped) {
		client := l.cluster.DialUser(invitation, "10.0.0.200")
		l.script.TB().Cleanup(func() { _ = client.Close() })
		l.expiredTokens = append(l.expiredTokens, client)
	}
}

// checkExpiredTokens leaves out restored metadata, which may lack an expiry.
func (l *life) checkExpiredTokens() {
	for _, client := range l.expiredTokens {
		ctx, cancel := l.within(listMax)
		_, err := client.Admin().ListPools(ctx, &metav1.ListPoolsRequest{})
		cancel()
		if err == nil && !l.restored {
			violated("catalog", "an expired token works again")
		}
	}
}

// checkNothingExpiredEarly checks the scheduled snapshots that have just been deleted. A schedule keeps two, a minute apart. So
// one is at least a minute old when the second after it is taken.
func (l *life) checkNothingExpiredEarly(before, now *listing) {
	const ageMin = 55 * time.Second
	if l.restored || l.salvaged {
		return
	}
	for _, s := range before.ready() {
		taken := time.UnixMilli(s.GetCreatedUnixMs())
		age := time.Since(taken)
		hasVolume := now.volume(s.GetVolume()).GetId() == s.GetVolumeId()
		if s.GetScheduled() && hasVolume && now.snapshot(nameOf(s)) == nil && age < ageMin && l.rescheduled.Before(taken) {
			violated("data", "snapshot %s has expired early, after %v", nameOf(s), age)
		}
	}
}

// checkLatest checks that VOLUME@latest is the backup with the newest data.
func (l *life) checkLatest() {
	if l.stepped.IsZero() || l.salvaged || l.spoiled {
		return
	}
	for _, v := range l.seen.volumes {
		ctx, cancel := l.within(listMax)
		shown, err := l.cluster.Admin.ShowBackup(ctx, &metav1.ShowBackupRequest{Backup: &metav1.BackupSelector{Id: "latest", Volume: v.GetName()}})
		cancel()
		if err != nil { // it has no backup
			continue
		}
		chosen := shown.GetBackups()[0]
		newer := first(l.seen.backups, func(b *metav1.VolumeBackup) bool {
			// The name selects another volume's backups only from the time when that had the name.
			if b.GetRef().GetFamily() != hex.EncodeToString(v.GetNaa()) && b.GetVolume() != v.GetName() {
				return false
			}
			// A snapshot that was recovered has the time of the metadata restore.
			return b.GetRef().GetFamily() == chosen.GetRef().GetFamily() && !isRecovered(b.GetSnapshot()) && !l.backups[keyOf(b)].deleted &&
				b.GetTakenUnixMs() > l.trueTime(chosen.GetTakenUnixMs())
		})
		if newer != nil {
			violated("data", "%s@latest is backup %s, but %s has newer data", v.GetName(), chosen.GetRef().GetId(), newer.GetRef().GetId())
		}
	}
}
