package backups

import (
	"fmt"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/labels"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// leftRepository returns the repository that gets no more backups if a volume changes from a schedule to a default schedule, or
// "". Both may be nil.
func leftRepository(old *snapshots.Schedule, to *Default) string {
	if old == nil || old.Backup == nil || to != nil && to.Repository == old.Backup.Repository {
		return ""
	}
	return old.Backup.Repository
}

func fewSorted(volumes []string) string {
	return format.Few(slices.Sorted(slices.Values(volumes)), namesMax)
}

// endedBackups has the names of the volumes for each event that reports the end of scheduled backups.
type endedBackups map[backupsEnd][]string

type backupsEnd struct {
	repository, cause string
	severity          events.Severity
}

// add adds a volume if its change of schedule ends backups.
func (e endedBackups) add(v *catalog.VolumeRecord, old *snapshots.Schedule, to *Default, severity events.Severity, cause string) {
	if repository := leftRepository(old, to); repository != "" {
		end := backupsEnd{repository, cause, severity}
		e[end] = append(e[end], v.Name)
	}
}

// recordEnded records the events once x is committed.
func (b *Backups) recordEnded(x *metastore.Tx, e endedBackups) {
	for end, volumes := range e {
		b.record(x, end.repository, "unscheduled", end.severity, "Scheduled backups of %s to repository %s have ended, because %s. Existing backups are kept.",
			fewSorted(volumes), end.repository, end.cause)
	}
}

// volumeNotes has the names of the volumes to which each statement applies.
type volumeNotes map[string][]string

// addChange adds the statements for a volume whose default schedule changes from one to another. Each of old, from and to may be
// nil.
func (n volumeNotes) addChange(v *catalog.VolumeRecord, old *snapshots.Schedule, from, to *Default) {
	if old == nil || v.Trash != nil {
		return
	}
	add := func(statement string) { n[statement] = append(n[statement], v.Name) }
	if to == nil {
		add("These volumes have no schedule any more")
	} else if from == nil || from.Selector != to.Selector {
		add(fmt.Sprintf("These volumes change to the default schedule for %s (%s)", to.Selector, ScheduleText(to.ScheduleSpec)))
	}
	if repository := leftRepository(old, to); repository != "" {
		add("These volumes are no longer backed up to repository " + repository)
	}
}

func (n volumeNotes) texts() (out []string) {
	for _, statement := range slices.Sorted(maps.Keys(n)) {
		out = append(out, statement+": "+fewSorted(n[statement]))
	}
	return out
}

// BlockedNotes names those of the volumes that have no schedule because their default schedule is blocked. Like scheduleNote, it
// names no selector.
func (b *Backups) BlockedNotes(volumes []string) []string {
	b.mu.RLock()
	defer b.mu.RUnlock()
	notes := volumeNotes{}
	const statement = "These volumes have no schedule now, because their default schedule is blocked (see ashlar volume snapshot default-schedule)"
	for _, name := range volumes {
		v, err := b.o.Catalog.Volumes.Named(name)
		if err != nil {
			continue
		}
		if c := b.lookup(v); c.schedule == nil && c.obstacle != (gap{}) {
			notes[statement] = append(notes[statement], v.Name)
		}
	}
	return notes.texts()
}

// MoveNote says what becomes of a volume's schedule in a pool. It returns "" if the move does not matter.
func (b *Backups) MoveNote(name, pool string) string {
	return b.scheduleNote(name, "In pool "+pool, func(v *catalog.VolumeRecord) { v.Pool = pool })
}

// LabelNote says what will become of a volume's schedule after a change of its labels. It returns "" if the change does not
// matter.
func (b *Backups) LabelNote(name string, set map[string]string, remove []string) string {
	return b.scheduleNote(name, "With these labels", func(v *catalog.VolumeRecord) {
		if changed, err := labels.Change(v.Labels, set, remove); err == nil {
			v.Labels = changed
		}
	})
}

// scheduleNote says what would become of a volume's schedule after a change to its record. It names no selector, because limited
// users must not see those.
func (b *Backups) scheduleNote(name, condition string, change func(*catalog.VolumeRecord)) string {
	if b == nil {
		return ""
	}
	b.mu.RLock()
	defer b.mu.RUnlock()
	before, err := b.o.Catalog.Volumes.Named(name)
	if err != nil || !b.governed(before) {
		return ""
	}
	v := new(*before)
	change(v)
	old := b.current(before)
	to := defaultOf(b.defaults.all, v)
	switch {
	case to == defaultOf(b.defaults.all, before) && exempt(v) == exempt(before), to == nil && old == nil:
		return ""
	case exempt(v):
		return fmt.Sprintf("%s, volume %s has no schedule any more. Its snapshots and backups stay.", condition, v.Name)
	case to == nil:
		return fmt.Sprintf("%s, no default schedule selects volume %s, so it keeps its schedule (%s). To end that: ashlar volume snapshot schedule %[2]s --off",
			condition, v.Name, ScheduleText(old.Spec()))
	case old != nil && old.Like(to.template):
		return ""
	case b.repositoryObstacle(to, old) != (gap{}):
		return fmt.Sprintf("%s, volume %s is selected by a default schedule whose repository cannot be used at present, "+
			"so its schedule does not change yet. See: ashlar volume snapshot default-schedule", condition, v.Name)
	case b.scheduleFor(v, old).obstacle != (gap{}):
		return fmt.Sprintf("%s, volume %s is selected by a default schedule that would delete snapshots or backups that are kept now, "+
			"so its schedule does not change. To allow the change, see: ashlar volume snapshot default-schedule", condition, v.Name)
	}
	text := fmt.Sprintf("%s, volume %s follows a default schedule (%s)", condition, v.Name, ScheduleText(to.ScheduleSpec))
	if old != nil {
		text += fmt.Sprintf(" instead of its previous one (%s)", ScheduleText(old.Spec()))
	}
	if repository := leftRepository(old, to); repository != "" {
		text += ". It is no longer backed up to repository " + repository
	}
	return text + "."
}
