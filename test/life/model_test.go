package life

import (
	"encoding/hex"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// model is what the cluster must contain. It follows the commands that the test runs, and learns from listings which
// of them have taken effect, and what the schedules have made.
type model struct {
	volumes map[uint64]*volume
	// planned has the content of the volumes that commands have tried to create, by name. A new volume gets a name
	// that none has had.
	planned map[string]image
	backups map[backupKey]*backup
	// schedules has the time since which a volume's backup schedule has been listed without a change, by volume id.
	schedules map[uint64]schedule
	// salvaged and restored report whether there has been a salvage, or a metadata restore.
	salvaged, restored bool
	// restoredAt is the time of the last metadata restore.
	restoredAt time.Time
	// recovering is set from a metadata restore until the next settle has seen all volumes reconciled, at the time recovered.
	recovering bool
	recovered  time.Time
	// described is the time before which the copysets know of all changes.
	described time.Time
	group     group
	// undeleted is the last time at which a volume has left the trash, where it may have missed an acceptance.
	undeleted time.Time
	// lastSalvage is the time of the last salvage, and salvagedLosses the number of lost disks that it gave up.
	lastSalvage    time.Time
	salvagedLosses int
	// everDamaged reports whether a block on a disk has been damaged.
	everDamaged bool
	// hasLarge is set while a volume exists that can fill the disks, and everFull once a disk may have been full.
	hasLarge, everFull bool
	// freed is the time of the last remedy for full disks.
	freed time.Time
	// moveCounts counts the results of moves, and the faults that they have met.
	moveCounts map[string]int
}

type volume struct {
	// listed is the last listing of the volume.
	listed *metav1.Volume
	entry
	history
	snapshots map[uint64]*snapshot // by write barrier
	hosts     [2]*host
	// turns counts the choices of a host for a step, and pathChanges how often the hosts have swapped their gateways.
	turns, pathChanges int
	// exchanged has the COMPARE AND WRITE that has replaced each value of the counter.
	exchanged map[stamp]*operation
	// reserved is set once a host has tried to reserve the volume, and heldSince is when one has last succeeded.
	reserved  bool
	heldSince time.Time
	// deleted is set once a command has tried to delete the volume, and mayVanish while its creation may fail.
	deleted, mayVanish bool
	// trimmed is set once a host has discarded most of the volume to free space.
	trimmed bool
	// absent is set if the last listing has not shown the volume.
	absent bool
	// outdated is set if the last metadata restore may have lacked a change of the volume's layout or access.
	outdated bool
	// These are the last times of a change of the volume's access or size, of a running move, of a command that takes a
	// snapshot, and at which hosts may have waited for a reconciliation.
	accessChanged, resized, moving, snapshotted, reconciling time.Time
	// waited is the last time at which a command of a host had waited for pauseMax.
	waited time.Time
	// unrecorded is set once restored metadata may have lacked the volume. A salvage can then lose its description.
	unrecorded bool
	// reshaped is the last time of a creation, rollback, flatten or move, which a replica that lags may lack.
	reshaped time.Time
	// moved is when a listing first showed the present placement, if that is the result of a move.
	moved time.Time
	// unusable is the last time at which hosts may have been refused because of the volume's state.
	unusable time.Time
	// salvages are the times at which listings first showed each salvage of the volume.
	salvages []time.Time
}

type snapshot struct {
	// The snapshot was taken between from and to.
	from, to time.Time
	// names has more than one after a metadata restore.
	names map[string]bool
	// blocks is the size in the first listing.
	blocks               int
	mayVanish, mayBeLost bool
}

type backupKey struct{ id, family string }

type backup struct {
	listed *metav1.VolumeBackup
	// deleted is set once a command has tried to delete the backup, and compared once its data has been checked.
	deleted, compared bool
}

type schedule struct {
	every time.Duration
	since time.Time
}

func newModel() model {
	return model{volumes: map[uint64]*volume{}, planned: map[string]image{}, backups: map[backupKey]*backup{}, moveCounts: map[string]int{}, group: newGroup()}
}

func newVolume(name string) *volume {
	return &volume{entry: newEntry(name), snapshots: map[uint64]*snapshot{}, hosts: newHosts(), exchanged: map[stamp]*operation{}, reshaped: time.Now()}
}

func (v *volume) name() string { return v.listed.GetName() }

func (v *volume) family() string { return hex.EncodeToString(v.listed.GetNaa()) }

func blocksIn(size uint64) int { return int(size / blockSize) }

// learn adds the volumes, snapshots and backups in a listing.
func (m *model) learn(all *listing) {
	for _, listed := range slices.Concat(all.volumes, all.trash) {
		m.learnVolume(listed)
	}
	for _, listed := range all.snapshots {
		if v := m.volumes[listed.GetVolumeId()]; v != nil && listed.GetState() == metav1.SnapshotState_SNAPSHOT_STATE_READY {
			v.learnSnapshot(listed)
		}
	}
	for _, listed := range all.backups {
		if key := keyOf(listed); m.backups[key] == nil {
			m.backups[key] = &backup{listed: listed}
		}
	}
	m.learnSchedules(all)
	for id, v := range m.volumes {
		// A volume that restored metadata lacks returns later.
		absent := !slices.ContainsFunc(all.volumes, func(listed *metav1.Volume) bool { return listed.GetId() == id })
		if absent || v.absent {
			v.unusable = time.Now()
		}
		v.absent = absent
	}
}

func (m *model) learnVolume(listed *metav1.Volume) {
	v := m.volumes[listed.GetId()]
	if v == nil {
		content := m.planned[listed.GetName()]
		if content == nil {
			violated("data", "volume %s is listed, but no command has created it", listed.GetName())
		}
		v = newVolume(listed.GetName())
		v.history = history{{count: allBlocks, to: content, certain: true}}
		// The cluster deletes a volume whose restore or import fails.
		v.mayVanish = true
		m.volumes[listed.GetId()] = v
	}
	if isUsable(listed) && len(v.history) == 1 && !isUsable(v.listed) && !m.restored {
		v.mayVanish = false
	}
	if listed.GetSalvage() > v.listed.GetSalvage() {
		v.salvages = append(v.salvages, time.Now())
	}
	// A state of the last listing may have lasted until now.
	if isWithheld(listed) || isWithheld(v.listed) {
		v.unusable = time.Now()
	}
	if listed.GetReconciling() || v.listed.GetReconciling() {
		v.reconciling = time.Now()
	}
	if isMoving(listed) || isMoving(v.listed) {
		v.moving = time.Now()
	}
	if listed.GetSize() != v.listed.GetSize() {
		v.resized = time.Now()
	}
	if listed.GetWork() != nil {
		v.reshaped = time.Now()
	}
	m.learnMove(v, listed)
	v.listed = listed
}

func (v *volume) learnSnapshot(listed *metav1.Snapshot) {
	s := v.snapshots[listed.GetCut()]
	if s == nil {
		s = &snapshot{from: time.UnixMilli(listed.GetCreatedUnixMs()), to: time.Now(), names: map[string]bool{}, blocks: blocksIn(listed.GetSize())}
		s.mayVanish = listed.GetScheduled() || listed.GetForBackup()
		if isRecovered(listed.GetName()) { // it has the time of the restore
			s.from = time.Time{}
			s.mayVanish = true
		}
		s.mayBeLost = len(v.salvages) > 0 && s.from.Before(v.salvages[len(v.salvages)-1])
		v.snapshots[listed.GetCut()] = s
	}
	s.names[listed.GetName()] = true
}

func (m *model) learnSchedules(all *listing) {
	known := m.schedules
	m.schedules = map[uint64]schedule{}
	for _, s := range all.schedules {
		for _, name := range s.GetVolumes() {
			listed := all.volume(name)
			if listed == nil || s.GetBackupRepository() == "" || s.GetPaused() != "" {
				continue
			}
			next := schedule{time.Duration(s.GetEverySeconds()) * time.Second, time.Now()}
			if known[listed.GetId()].every == next.every {
				next = known[listed.GetId()]
			}
			m.schedules[listed.GetId()] = next
		}
	}
}

func keyOf(b *metav1.VolumeBackup) backupKey {
	return backupKey{b.GetRef().GetId(), b.GetRef().GetFamily()}
}

func isUsable(v *metav1.Volume) bool { return v.GetState() == metav1.VolumeState_VOLUME_STATE_ACTIVE }

// content returns what a snapshot may contain.
func (v *volume) content(s *snapshot) image {
	im := v.during(s.from, s.to, never)
	if s.mayBeLost {
		return im.or(unreadable)
	}
	return im
}

// contentOfBackup returns what a backup may contain. It replaces the latest one, so it must not go back in time unless
// the administrator has accepted that.
func (m *model) contentOfBackup(b *metav1.VolumeBackup) image {
	source, taken := m.sourceOf(b)
	return source.during(taken.from, taken.to, finishOf(b)).cut(blocksIn(b.GetSize()))
}

func finishOf(b *metav1.VolumeBackup) time.Time { return time.UnixMilli(b.GetFinishedUnixMs() + 1) }

// sourceOf returns the volume and the snapshot of a backup.
func (m *model) sourceOf(b *metav1.VolumeBackup) (*volume, *snapshot) {
	var source *volume
	for _, v := range m.volumes {
		if v.family() == b.GetRef().GetFamily() {
			source = v
		}
	}
	if source == nil {
		violated("data", "backup %s is of the unknown volume %s", b.GetRef().GetId(), b.GetVolume())
	}
	taken := &snapshot{from: time.UnixMilli(b.GetTakenUnixMs()), to: finishOf(b)}
	for _, s := range source.snapshots {
		if s.from.Equal(taken.from) || isRecovered(b.GetSnapshot()) && s.names[b.GetSnapshot()] {
			taken = s
			break
		}
	}
	return source, taken
}
