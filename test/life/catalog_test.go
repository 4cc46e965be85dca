package life

import (
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// This file has the model of names, trash states, bindings, LUNs and access lists. After a metadata restore, the newest
// state that the copysets know wins: see docs/disaster-recovery.md, "After a restore".

// describeMax is how long the copysets of a working cluster may take to learn of a change.
const describeMax = 2 * time.Second

// outdatedRestore is counted for a restore of metadata that lacks a name, a trash state or a LUN that the copysets know.
const outdatedRestore = "restore of outdated metadata"

// trashState says whether a volume has been deleted.
type trashState string

const (
	inUse   trashState = "in use"
	inTrash trashState = "in the trash"
	purged  trashState = "purged"
)

// entry is the model of a volume's name and trash state.
type entry struct {
	names *setting[string]
	trash *setting[trashState]
	// nameMayBeTaken is set if a metadata restore may have given the volume's name to another one.
	nameMayBeTaken bool
	// creationMayBeLost is set if neither a restored backup nor the copysets may have known of the volume.
	creationMayBeLost bool
}

func newEntry(name string) entry { return entry{names: newSetting(name), trash: newSetting(inUse)} }

// propose lets a command set a value.
func propose[T comparable](c *command, s *setting[T], value T) {
	c.proposals = append(c.proposals, s.try(value))
}

func (l *life) renameVolume(c *command) {
	l.planned[c.args[1]] = l.planned[c.args[0]]
	propose(c, l.named(c.args[0]).names, c.args[1])
}

func (l *life) deleteVolume(c *command) {
	v := l.named(c.args[0])
	v.deleted = true
	l.supersedeLUNs(v)
	skipsTrash := slices.Contains(c.args, "--now")
	if !skipsTrash {
		propose(c, v.trash, inTrash)
	}
	if skipsTrash || !isUsable(v.listed) { // the trash takes no volume without complete data
		propose(c, v.trash, purged)
	}
}

// trashed returns the volume in the trash with a name or an id, or nil.
func (l *life) trashed(word string) *volume {
	listed := first(l.seen.trash, func(v *metav1.Volume) bool { return v.GetName() == word || fmt.Sprint(v.GetId()) == word })
	return l.volumes[listed.GetId()]
}

func (l *life) undeleteVolume(c *command) {
	l.undeleted = time.Now()
	v := l.trashed(c.args[0])
	if v == nil {
		return
	}
	propose(c, v.trash, inUse)
	if c.flag("--as") != "" {
		propose(c, v.names, c.flag("--as"))
	}
}

func (l *life) purgeVolume(c *command) {
	v := l.trashed(c.args[0])
	if v != nil {
		propose(c, v.trash, purged)
	}
}

// mayBePurged reports whether a command or a full disk may have purged a volume.
func (l *life) mayBePurged(v *volume) bool {
	return v.trash.mayBe(purged) || l.everFull && v.trash.mayBe(inTrash)
}

// mayHaveLeftNoTrace reports whether a metadata restore may have lost an empty volume, of which no copyset has stored
// anything.
func (v *volume) mayHaveLeftNoTrace() bool {
	isData := func(stamps []stamp) bool { return !slices.Contains(stamps, zeros) }
	hasData := slices.ContainsFunc(v.history, func(c *change) bool { return c.certain && slices.ContainsFunc(c.to, isData) })
	return v.creationMayBeLost && !hasData
}

// learnDescribed notes that the copysets know all but the last changes, if nothing has hindered the metaserver for a while.
func (l *life) learnDescribed() {
	hindered := latest(l.changed, l.unmanaged.end, l.quorumLost, l.restartedAlone, l.networkCut, l.slowed, l.filled, l.crowded, l.lastSalvage, l.recovered)
	if !l.recovering && time.Since(hindered) > pauseMax+describeMax {
		l.described = time.Now().Add(-describeMax)
	}
}

// restoreCatalog follows the restore of a metadata backup from some time. Only changes that neither it nor the copysets
// have may be lost.
func (l *life) restoreCatalog(saved time.Time) {
	known := l.described
	if !l.recovering && saved.After(l.recovered) { // otherwise the backup may have the outcome of an earlier restore
		known = latest(known, saved.Add(-lookEvery))
	}
	l.forgetChanges(known)
	l.recovering = true

	outdated := slices.ContainsFunc(l.group.luns[:], func(s *setting[uint64]) bool { return s.hasChanged(saved) })
	for _, v := range l.volumes {
		outdated = outdated || v.names.hasChanged(saved) || v.trash.hasChanged(saved)
	}
	if outdated {
		l.count(outdatedRestore)
	}
}

// forgetChanges allows each change after a time to be lost.
func (l *life) forgetChanges(after time.Time) {
	for _, v := range l.volumes {
		v.creationMayBeLost = v.creationMayBeLost || v.listed.GetCreatedUnixMs() > after.UnixMilli()
		v.trash.forgetChanges(after)
		v.names.forgetChanges(when(!l.mayBePurged(v), after)) // a purged volume has no description
		v.nameMayBeTaken = v.nameMayBeTaken || !v.names.isCertain() || !v.trash.isCertain() || l.mayBePurged(v)
		for _, h := range v.hosts {
			h.binding.forgetChanges(after)
		}
	}
	l.group.forgetChanges(after)
}

// endRecovery is called when a healthy cluster has reconciled all volumes. From then on, listings have to equal the model.
func (l *life) endRecovery() {
	mark(&l.recovered, l.recovering)
	l.recovering = false
}

// checkCatalog compares a listing with the model. After a metadata restore, it may show the backup's state for a while.
func (l *life) checkCatalog(all *listing) {
	for _, listed := range all.volumes {
		if !l.recovering || isUsable(listed) && !listed.GetReconciling() {
			l.checkBindings(listed)
		}
	}
	if l.recovering {
		return
	}
	for _, listed := range all.volumes {
		l.checkEntry(listed, inUse)
	}
	for _, listed := range all.trash {
		l.checkEntry(listed, inTrash)
	}
	l.checkGroup(all.group)
}

// checkSetting checks a value in the last listing, which from then on must stay until a command changes it.
func checkSetting[T comparable](l *life, what string, s *setting[T], listed T) {
	if !s.mayBe(listed) {
		violated("catalog", "%s is listed as %v, but should be one of %v\n%s", what, listed, s.possible(), l.describe())
	}
	if !l.recovering {
		s.confirm(listed, l.seen.asked)
	}
}

func (l *life) checkEntry(listed *metav1.Volume, state trashState) {
	v := l.volumes[listed.GetId()]
	if v.nameMayBeTaken && strings.Contains(listed.GetName(), "-recovered-") {
		v.names.allow(listed.GetName())
	}
	v.nameMayBeTaken = false
	checkSetting(l, fmt.Sprint("the name of volume ", listed.GetId()), v.names, listed.GetName())
	l.checkTrashState(v, state)
}

func (l *life) checkTrashState(v *volume, listed trashState) {
	if !l.isListedWithoutData(v) {
		checkSetting(l, fmt.Sprint("the trash state of volume ", v.listed.GetId()), v.trash, listed)
	}
}

// isListedWithoutData reports whether only restored metadata may have a volume: "a volume was purged" in the manual.
func (l *life) isListedWithoutData(v *volume) bool {
	return l.restored && l.mayBePurged(v) && !isUsable(v.listed)
}

func (l *life) checkBindings(listed *metav1.Volume) {
	v := l.volumes[listed.GetId()]
	for _, h := range v.hosts {
		if !l.isListedWithoutData(v) {
			checkSetting(l, fmt.Sprintf("the binding of volume %d to %s", listed.GetId(), h.name), h.binding, h.bindingIn(listed) != nil)
		}
	}
}
