package life

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// This file has what the test knows of pools with two replicas: when one of them has to continue alone, and what a salvage may lose.

// twoReplicas is the feature of the seeds whose pools start with two replicas.
const twoReplicas = "two replicas"

// firstDrawnSeed is the first seed that may draw two replicas. The seeds of the planted bugs are lower.
const firstDrawnSeed = 1000

// hasTwoReplicas uses random numbers of its own, so that it changes no other feature of a seed.
func hasTwoReplicas(seed uint64) bool {
	if seed < firstDrawnSeed {
		return seed > faultShares && seed <= fixedSeeds || seed == timeSeedWithTwoReplicas
	}
	return rand.New(rand.NewPCG(seed, 2)).IntN(3) == 0
}

// votesReportedMax is how long a change of the voters may take to reach the list of copysets.
const votesReportedMax = 3 * time.Second

// takeovers is a part of truth.
type takeovers struct {
	// doubted has the zones whose replicas may not be current, because they have had a fault since all copysets were complete.
	doubted map[string]bool
	// unlisted is set if any replica may not be current, because members or metadata have changed since then.
	unlisted bool
	// bothCurrent is the last time at which each copyset had exactly two voters, both current.
	bothCurrent time.Time
	// takingOver is the last time at which a missing disk may still have voted.
	takingOver time.Time
	// halfBroken is set while a machine's links pass some packets. Its disks may then be neither usable nor replaced.
	halfBroken bool
}

// isMissing reports whether a disk that has had replicas cannot serve them.
func (t *truth) isMissing(d *disk) bool {
	return d.id != 0 && (d.destroyed || d.failed || !d.server.Running() || t.isolated[d.server.Name])
}

// mayBeSoleCopy reports whether a disk may have the only current replica of a copyset.
func (t *truth) mayBeSoleCopy(d *disk) bool {
	for zone := range t.doubted {
		if zone != t.zoneOf(d.server) {
			return true
		}
	}
	return t.unlisted
}

// mayServeUnheard reports whether a machine that no other one reaches may have the only current copies. It then serves its own
// hosts, which the status cannot know: see docs/two-replicas.md, "Failures".
func (t *truth) mayServeUnheard() bool {
	for _, d := range t.disks {
		if t.replicasMin == 2 && d.server.Running() && t.isolated[d.server.Name] && t.mayBeSoleCopy(d) {
			return true
		}
	}
	return false
}

// updateTakeovers notes the faults that may cost a replica its vote, and reports whether I/O may wait for a missing disk.
func (t *truth) updateTakeovers() (waits bool) {
	// Volumes can fill any disk, and a zone's name can change.
	t.unlisted = t.unlisted || recent(t.crowded) || recent(t.reconfigured)
	for _, d := range t.disks {
		s := d.server
		faulty := !t.works(s.Daemon) || s.Ready() != nil || d.slow || d.full || d.readErrors
		if !d.destroyed && faulty || t.isMissing(d) && !d.passedOver {
			t.doubted[t.zoneOf(s)] = true
		}
		if !t.isMissing(d) {
			d.present = time.Now()
			d.passedOver = false
		}
	}
	for _, d := range t.disks {
		if t.isMissing(d) && !d.passedOver {
			t.takingOver = time.Now()
			waits = waits || !t.hasMetaserver() || t.mayBeSoleCopy(d)
		}
	}
	return waits || t.halfBroken
}

// learnVoters follows a list of copysets. A missing disk that votes in none has been taken over.
func (t *truth) learnVoters(all *listing) {
	votes := map[uint64]bool{}
	complete, allTwo := len(all.copysets) > 0, true
	for _, c := range all.copysets {
		for _, p := range c.GetPeers() {
			votes[p.GetChunkserver()] = votes[p.GetChunkserver()] || p.GetRole() == metav1.PeerRole_PEER_ROLE_VOTER
		}
		t.unlisted = t.unlisted || c.GetOperation() != nil
		two := c.GetTwoCopies()
		complete = complete && c.GetOperation() == nil && (two == nil || len(two.GetCurrent()) == 2)
		allTwo = allTwo && two != nil
	}
	for _, d := range t.disks {
		if t.isMissing(d) && all.asked.Sub(d.present) > votesReportedMax {
			d.passedOver = !votes[d.id]
		}
	}
	if complete && all.status.GetHealthy() && all.asked.Sub(t.changed) >= steady && t.isCalm() {
		clear(t.doubted)
		t.unlisted = false
		mark(&t.bothCurrent, allTwo)
	}
}

// isCalm reports whether no disk that votes has a fault.
func (t *truth) isCalm() bool {
	for _, d := range t.disks {
		if !d.passedOver && d.id != 0 && (t.isMissing(d) || d.slow || d.full || d.readErrors || t.cutOff[d.server.Name]) {
			return false
		}
	}
	return true
}

// checkTakeovers checks that a replica loses its place among the current ones only for a reason.
func (l *life) checkTakeovers(all *listing) {
	if len(l.doubted) > 0 || l.unlisted || l.unsettled(l.restoredAt) || len(l.damaged) > 0 {
		return
	}
	isAlone := func(c *metav1.Copyset) bool { return c.GetTwoCopies().GetOneCopySinceUnixMs() != 0 }
	if n := slices.IndexFunc(all.copysets, isAlone); n >= 0 {
		violated("status", "a replica has taken over, although no disk has had a fault: %v\n%s", all.copysets[n], l.describe())
	}
}

// needsSalvage reports whether the lost disks may have left a copyset without a way to continue.
func (t *truth) needsSalvage() bool {
	if t.replicasMin == 2 {
		return t.losses > 1 || t.lostSoleCopy
	}
	return t.losses > t.tolerated()
}

// survivorsHave returns the time up to which each replica has all writes.
func (l *life) survivorsHave() time.Time {
	if l.replicasMin == 2 && !l.restored {
		return latest(l.settled, l.bothCurrent.Add(-votesReportedMax))
	}
	return l.settled
}

// mayLackSecondCopy reports whether a copyset with two replicas may have been rebuilding one of them in place.
func (l *life) mayLackSecondCopy() bool {
	return l.replicasMin == 2 && l.unsettled(l.diskFailed, l.filled, l.crowded)
}

// movedToWitness reports whether the active metaserver has just moved to the witness, which it does without a fault.
func (l *life) movedToWitness() bool {
	return l.active != nil && l.active.Machine.Witness && recent(l.activeSince)
}

// mayDelayReturn reports whether a replica may have to work for some time before it votes again, because of its faults.
func (l *life) mayDelayReturn() bool {
	faulty := func(d *disk) bool { return l.unsettled(l.troubled[d.server.Name], d.faulty) }
	return l.replicasEverMin <= 2 && (slices.ContainsFunc(slices.Collect(maps.Values(l.disks)), faulty) || l.unsettled(l.networkCut, l.slowed))
}
