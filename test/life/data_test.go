package life

import (
	"maps"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// mayFail reports whether reading a block with the given stamps may fail.
func (l *life) mayFail(block int, stamps []stamp) bool {
	return slices.ContainsFunc(stamps, func(s stamp) bool { return s == unreadable || l.doomed[blockCopy{s, block}] })
}

// compare checks blocks that were read, from the block first on.
func (l *life) compare(what string, first int, got []stamp, want image) {
	for n, s := range got {
		block := first + n
		if !slices.Contains(want.at(block), s) && (s != unreadable || !l.mayFail(block, want.at(block))) {
			violated("data", "block %d of %s has %v, but should have one of %v", block, what, s, want.at(block))
		}
	}
}

// checkSize checks that a volume or a snapshot is large enough for its data.
func checkSize(what string, blocks int, want image) {
	for block := blocks; block <= max(blocks, len(want)); block++ {
		if !slices.Contains(want.at(block), zeros) && !slices.Contains(want.at(block), unreadable) {
			violated("data", "%s has %d blocks, but block %d should have one of %v", what, blocks, block, want.at(block))
		}
	}
}

// checkData compares everything that a healthy cluster lists with the model.
func (l *life) checkData() {
	all := l.seen
	l.checkNothingIsMissing(&all)
	for _, listed := range all.snapshots {
		l.checkSnapshotIsComplete(listed)
	}
	for _, listed := range all.volumes {
		v := l.volumes[listed.GetId()]
		checkSize("volume "+v.name(), blocksIn(listed.GetSize()), v.now())
		if _, err := l.readVolume(v); err != nil {
			violated("data", "volume %s cannot be read: %v", v.name(), err)
		}
	}
	for _, listed := range all.ready() {
		l.checkSnapshot(listed)
	}
	if damaged := those(all.backups, l.checkBackup); len(damaged) > 0 {
		l.checkDamaged(damaged)
	}
}

// readVolume compares a whole volume with the model. From then on the volume must keep what was read.
func (l *life) readVolume(v *volume) ([]stamp, error) {
	o := newOperation(opRead, 0, blocksIn(v.listed.GetSize()))
	if err := l.complete(l.nextHost(v), o); err != nil {
		return nil, err
	}
	l.checkRead(o)
	read := o.possible()
	for block, s := range o.read {
		if s != unreadable {
			read[block] = []stamp{s}
		}
	}
	v.add(&change{count: o.count, to: read, start: o.start, end: o.end, certain: true, observed: true})
	return o.read, nil
}

func (l *life) checkNothingIsMissing(all *listing) {
	for id, v := range l.volumes {
		present := slices.ContainsFunc(all.volumes, func(listed *metav1.Volume) bool { return listed.GetId() == id })
		trashed := slices.ContainsFunc(all.trash, func(listed *metav1.Volume) bool { return listed.GetId() == id })
		undescribed := v.unrecorded && l.salvaged || v.mayHaveLeftNoTrace()
		if !present && !trashed && !v.mayVanish && !l.mayBePurged(v) && !undescribed {
			violated("data", "volume %s has vanished", v.name())
		}
		for cut, s := range v.snapshots {
			listed := first(all.snapshots, func(s *metav1.Snapshot) bool { return s.GetVolumeId() == id && s.GetCut() == cut })
			if present && listed == nil && !s.mayVanish {
				violated("data", "the snapshot of %s from %s has vanished", v.name(), clock(s.from))
			}
		}
	}
	for key, b := range l.backups {
		present := slices.ContainsFunc(all.backups, func(listed *metav1.VolumeBackup) bool { return keyOf(listed) == key })
		if !present && !b.deleted && l.isNeeded(b.listed) {
			violated("remedies", "backup %s of %s has vanished, although it was made by hand, or is the last one before now or before a salvage",
				key.id, b.listed.GetVolume())
		}
	}
}

// checkSnapshotIsComplete checks that a metadata restore has not given up a snapshot that nothing has deleted.
func (l *life) checkSnapshotIsComplete(listed *metav1.Snapshot) {
	v := l.volumes[listed.GetVolumeId()]
	if v == nil || listed.GetState() != metav1.SnapshotState_SNAPSHOT_STATE_INCOMPLETE || l.mayBePurged(v) {
		return
	}
	s := v.snapshots[listed.GetCut()]
	if s != nil && !s.mayVanish {
		violated("data", "snapshot %s from %s is incomplete, although nothing has deleted it", nameOf(listed), clock(s.from))
	}
}

// isNeeded reports whether a backup may have data that exists nowhere else, or was made by hand.
func (l *life) isNeeded(b *metav1.VolumeBackup) bool {
	ends := []time.Time{never}
	for _, v := range l.volumes {
		if v.family() == b.GetRef().GetFamily() {
			ends = append(ends, v.salvages...)
		}
	}
	isLastBefore := func(end time.Time) bool {
		return b.GetTakenUnixMs() < end.UnixMilli() && !slices.ContainsFunc(slices.Collect(maps.Values(l.backups)), func(other *backup) bool {
			taken := other.listed.GetTakenUnixMs()
			same := other.listed.GetRef().GetFamily() == b.GetRef().GetFamily()
			return same && other.listed != b && taken >= b.GetTakenUnixMs() && taken < end.UnixMilli()
		})
	}
	return !b.GetScheduled() || slices.ContainsFunc(ends, isLastBefore)
}

func (l *life) checkSnapshot(listed *metav1.Snapshot) {
	v := l.volumes[listed.GetVolumeId()]
	s := v.snapshots[listed.GetCut()]
	want := v.content(s)
	what := "snapshot " + nameOf(listed)
	checkSize(what, blocksIn(listed.GetSize()), want.cut(s.blocks))
	r := l.run("ashlar volume export %s - --zero-lost", nameOf(listed))
	if r.Err == nil {
		got := stampsOf([]byte(r.Stdout), 0)
		for block := range got {
			if got[block] == zeros && listed.GetLost() != nil && slices.Contains(want.at(block), unreadable) {
				got[block] = unreadable
			}
		}
		l.compareWhole(what, listed.GetSize(), got, want)
		v.checkInstant(what, s, got)
		return
	}
	for block, stamps := range want {
		if l.mayFail(block, stamps) {
			return
		}
	}
	// Its schedule may have deleted it meanwhile.
	if l.look() != nil || l.seen.snapshot(nameOf(listed)) != nil {
		violated("data", "%s cannot be exported: %s", what, r.Stderr)
	}
}

// checkInstant checks that the blocks of a snapshot are from one instant: with a write, it has all that were acknowledged before.
func (v *volume) checkInstant(what string, s *snapshot, got []stamp) {
	newest := v.newestWrite(got)
	if newest == nil || newest.start.Before(s.from) {
		return
	}
	want := v.during(newest.start, s.to, never)
	for block, has := range got {
		if has != unreadable && !slices.Contains(want.at(block), has) {
			violated("data", "%s is torn: block %d has %v from %s, but block %d still has %v instead of one of %v",
				what, newest.first, newest.to.at(0)[0], clock(newest.start), block, has, want.at(block))
		}
	}
}

func (l *life) compareWhole(what string, size uint64, got []stamp, want image) {
	if len(got) != blocksIn(size) {
		violated("data", "%s has %d blocks, but is listed with %d", what, len(got), blocksIn(size))
	}
	l.compare(what, 0, got, want)
}

// checkBackup reads a backup without the cluster, and reports whether it has lost data. Scheduled backups are many, so each
// is read only once.
func (l *life) checkBackup(listed *metav1.VolumeBackup) (damaged bool) {
	b := l.backups[keyOf(listed)]
	if b.compared && listed.GetScheduled() && !l.isNeeded(b.listed) {
		return false
	}
	b.compared = true
	name := listed.GetVolume() + "@" + listed.GetRef().GetId()
	r := l.run("ashlar backup extract %s - --repository-url $DIR/repository --key-file $DIR/key --zero-lost", name)
	if r.Err == nil {
		want, lost := l.withoutLost(listed, r.Stderr)
		got := stampsOf([]byte(r.Stdout), 0)
		l.compareWhole("backup "+name, listed.GetSize(), got, want)
		if !lost {
			source, taken := l.sourceOf(listed)
			source.checkInstant("backup "+name, taken, got)
		}
		if !lost && listed.GetDamage() != "" {
			violated("status", "backup %s is intact, but is marked: %s", name, listed.GetDamage())
		}
		return lost
	}
	// Its schedule may have deleted it meanwhile.
	if l.look() != nil || l.listedNow(listed) != nil {
		violated("data", "backup %s cannot be extracted: %s", name, r.Stderr)
	}
	return false
}
