package backups

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/qos"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

const settingsTable = "backupsettings"

// Settings are what a restore with the identity brings back besides the data. They are replaced, never modified.
type Settings struct {
	Name   string            `json:"name"`
	Family string            `json:"family"`
	Labels map[string]string `json:"labels,omitempty"`
	Limit  qos.Limit         `json:"limit,omitzero"`
	// Schedule is zero if the volume had none. Its Repository is an id, not a name.
	Schedule snapshots.ScheduleSpec `json:"schedule,omitzero"`
	// Follows means that the schedule came from a default schedule.
	Follows bool `json:"follows,omitempty"`
	// Together has the families of the schedule's other volumes.
	Together []string `json:"together,omitempty"`
	// Repositories has the ids of those that may have had backups of the volume when it was deleted.
	Repositories []string `json:"repositories,omitempty"`
	// DeletedUnixMs is the time of the deletion, and DeletedBefore a backup id that sorts it among the cluster's backups. The
	// previous release omits both.
	DeletedUnixMs int64  `json:"deleted_unix_ms,omitempty"`
	DeletedBefore string `json:"deleted_before,omitempty"`
	// DeletedUptime is the metastore.Uptime of the deletion, which a wrong clock does not change.
	DeletedUptime time.Duration `json:"deleted_uptime,omitempty"`
}

// loadSettings reads the settings of deleted volumes, and has them saved at each deletion.
func (b *Backups) loadSettings(ctx context.Context) error {
	b.settings = map[string]*Settings{}
	b.o.Catalog.Trash.Deleting = b.saveSettings
	return metastore.LoadAll(ctx, b.o.Store, settingsTable, func(family string, s *Settings) error {
		b.settings[family] = s
		return nil
	})
}

// mayHaveBackups reports whether a repository has backups of a family, or has not been read yet.
func (b *Backups) mayHaveBackups(repository, family string) bool {
	l := b.list(repository)
	return !b.scanned(l) || l.hasFinished(family)
}

// saveSettings adds the settings of a volume to the transaction that deletes it, if it has backups.
func (b *Backups) saveSettings(x *metastore.Tx, v *catalog.VolumeRecord) {
	s := &Settings{Name: v.Name, Family: Family(v), Labels: v.Labels, Limit: v.Limit}
	for _, r := range b.o.Jobs.Repositories.All() {
		if b.mayHaveBackups(r.Name, s.Family) {
			s.Repositories = append(s.Repositories, r.ID)
		}
	}
	if len(s.Repositories) == 0 || v.Clone.Inbound.Kind == snapshots.InboundRestore {
		return
	}
	if c := b.o.Catalog.Snapshots.Schedules.Of(v.ID); c != nil {
		s.Schedule = b.Portable(c.Spec())
		s.Follows = c.Follows()
		for _, id := range c.Volumes {
			if other := b.o.Catalog.Volumes.Record(id); other != nil && id != v.ID {
				s.Together = append(s.Together, Family(other))
			}
		}
	}
	s.DeletedUnixMs, s.DeletedBefore = b.o.Now().UnixMilli(), b.o.Jobs.NewBackupID(x)
	s.DeletedUptime = b.o.Store.Uptime.Now()
	x.Put(settingsTable, s.Family, s)
	x.Apply(func() { b.settings[s.Family] = s })
}

// Portable replaces the name of a schedule's repository with its id, which is the same in every cluster.
func (b *Backups) Portable(s snapshots.ScheduleSpec) snapshots.ScheduleSpec {
	name := s.Repository
	s.Repository = ""
	for _, r := range b.o.Jobs.Repositories.All() {
		if r.Name == name {
			s.Repository = r.ID
			return s
		}
	}
	s.KeepBackups = ""
	return s
}

// Local is the reverse of Portable. The result makes no backups if the repository has not been added.
func (b *Backups) Local(s snapshots.ScheduleSpec) snapshots.ScheduleSpec {
	id := s.Repository
	s.Repository = ""
	for _, r := range b.o.Jobs.Repositories.All() {
		if r.ID == id {
			s.Repository = r.Name
			return s
		}
	}
	s.KeepBackups = ""
	return s
}

// SettingsOf returns the settings that a volume had when this cluster deleted it, or nil.
func (b *Backups) SettingsOf(family string) *Settings {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.settings[family]
}

// AllSettings returns the settings of the deleted volumes, sorted by family.
func (b *Backups) AllSettings() (out []*Settings) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	for _, family := range slices.Sorted(maps.Keys(b.settings)) {
		out = append(out, b.settings[family])
	}
	return out
}

// forgetSettings removes some settings whose backups are all gone. Those with backups in a repository that has been removed
// stay, because it may be added again.
func (b *Backups) forgetSettings(ctx context.Context) error {
	return b.update(ctx, func(x *metastore.Tx) error {
		known := map[string]string{}
		for _, r := range b.o.Jobs.Repositories.All() {
			known[r.ID] = r.Name
		}
		for family, s := range b.settings {
			needed := slices.ContainsFunc(s.Repositories, func(id string) bool { return known[id] == "" || b.mayHaveBackups(known[id], family) })
			if !needed && x.Len() < changesMax {
				x.Delete(settingsTable, family)
				x.Apply(func() { delete(b.settings, family) })
			}
		}
		return nil
	})
}

// SharedSchedules returns the settings that have a schedule, grouped by the schedule that they shared.
func SharedSchedules(all []*Settings) (groups [][]*Settings) {
	at := map[string]int{} // by family: the group of the first volume that is, or was scheduled with, that one
	for _, s := range all {
		if s.Schedule == (snapshots.ScheduleSpec{}) {
			continue
		}
		families := append([]string{s.Family}, s.Together...)
		group := len(groups)
		for _, family := range families {
			if i, ok := at[family]; ok && groups[i][0].Schedule == s.Schedule {
				group = min(group, i)
			}
		}
		if group == len(groups) {
			groups = append(groups, nil)
		}
		groups[group] = append(groups[group], s)
		for _, family := range families {
			at[family] = group
		}
	}
	return groups
}
