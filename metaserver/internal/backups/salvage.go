package backups

import (
	"context"
	"maps"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/backuporder"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// salvages is the record of a family whose volume has been backed up after a salvage. Until then, the last backup from
// before the salvage is the newest one, which retention never deletes. The record is stored by value.
type salvages struct {
	// Number is that of the last salvage, and First the id of the first backup that was started after it.
	Number uint64 `json:"number,omitempty"`
	First  string `json:"first"`
	// Keep has the ids of the last backups from before each salvage, in all repositories. Some may not exist.
	Keep []string `json:"keep,omitempty"`
}

// keeping returns a copy of the record that also keeps some backups.
func (s salvages) keeping(ids ...string) salvages {
	s.Keep = slices.Compact(slices.Sorted(slices.Values(slices.Concat(s.Keep, ids))))
	return s
}

func (b *Backups) putSalvages(x *metastore.Tx, family string, s salvages) {
	x.Put(salvageTable, family, s)
	x.Apply(func() { b.mu.salvages[family] = s })
}

// lastBefore returns the id of the latest backup in a chain below first. It adds that of the latest undamaged scheduled one,
// in case the other is damaged, or was made by hand of only a part of the group.
func lastBefore(chain []*backup, first string) (ids []string) {
	before := slices.DeleteFunc(slices.Clone(chain), func(r *backup) bool { return r.ID >= first })
	good := slices.DeleteFunc(slices.Clone(before), func(r *backup) bool { return !r.Scheduled || r.damaged() })
	for _, some := range [][]*backup{before, good} {
		if r := backuporder.Latest(some, (*backup).age); r != nil {
			ids = append(ids, r.ID)
		}
	}
	return slices.Compact(ids)
}

// noteSalvages adds to x which backups are kept of the volumes for which id is the first backup after a salvage.
func (b *Backups) noteSalvages(x *metastore.Tx, volumes []*catalog.VolumeRecord, id string) {
	kept := map[string][]string{}
	for _, v := range volumes {
		family := Family(v)
		s := b.mu.salvages[family]
		if v.Salvage.Number <= s.Number {
			continue
		}
		s.Number = v.Salvage.Number
		s.First = id
		running := b.backupJobs()
		for repository, l := range b.mu.lists {
			last := lastBefore(l.chains[family], id)
			kept[repository] = append(kept[repository], last...)
			s = s.keeping(last...)
			for _, j := range running[jobs.FamilyKey(repository, family)] {
				s = s.keeping(j.Backup)
			}
		}
		b.putSalvages(x, family, s)
	}
	for repository, ids := range kept {
		if len(ids) > 0 {
			b.record(x, repository, "kept", events.Info, "Repository %s keeps the last backups from before a salvage until you delete them: %s.",
				repository, format.Few(slices.Compact(slices.Sorted(slices.Values(ids))), namesMax))
		}
	}
}

// learnSalvages records the salvages that only the manifests know of, as after a metadata restore. found has the groups of
// this cluster in a repository, by id.
func (b *Backups) learnSalvages(ctx context.Context, repository string, found map[string][]*metav1.VolumeBackup) error {
	chains := map[string][]*backup{}
	firsts := map[string][]string{}
	for _, id := range slices.Sorted(maps.Keys(found)) {
		r := reconciled(repository, nil, found[id], false)
		for _, m := range found[id] {
			family := m.GetRef().GetFamily()
			if r.State == listed {
				chains[family] = append(chains[family], r)
			}
			if first := m.GetAfterSalvage(); first != "" && !slices.Contains(firsts[family], first) {
				firsts[family] = append(firsts[family], first)
			}
		}
	}
	for families := range slices.Chunk(slices.Collect(maps.Keys(firsts)), changesMax) {
		err := b.update(ctx, func(x *metastore.Tx) error {
			for _, family := range families {
				s := b.mu.salvages[family]
				for _, first := range firsts[family] {
					if first > s.First {
						s = s.keeping(lastBefore(chains[family], first)...)
						s.First = first
					}
				}
				if s.First != b.mu.salvages[family].First {
					b.putSalvages(x, family, s)
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// beforeSalvage reports whether retention keeps a backup because of a salvage. The caller holds the turn or the lock.
func (b *Backups) beforeSalvage(r *backup) bool {
	return slices.ContainsFunc(r.Members, func(m member) bool { return slices.Contains(b.mu.salvages[m.Family].Keep, r.ID) })
}

// forgetSalvages adds to x the removal of some records without a volume or a backup. local has the families of all volumes.
func (b *Backups) forgetSalvages(x *metastore.Tx, local map[string]bool) {
	for family := range b.mu.salvages {
		used := local[family]
		for _, l := range b.mu.lists {
			used = used || l.hasFinished(family)
		}
		if !used && x.Len() < changesMax {
			x.Delete(salvageTable, family)
			x.Apply(func() { delete(b.mu.salvages, family) })
		}
	}
}

// DescribeSalvage adds the last backup of each volume to the plan of a salvage, and what the salvage means for backups. A nil
// Backups adds nothing.
func (b *Backups) DescribeSalvage(plan *metav1.SalvagePlan) {
	if b == nil {
		return
	}
	b.mu.RLock()
	defer b.mu.RUnlock()
	some := false
	for _, m := range plan.GetVolumes() {
		v := b.o.Catalog.Volumes.Record(layout.VolumeID(m.GetId()))
		if v == nil {
			continue
		}
		if r := b.latestAnywhere(Family(v)); r != nil {
			m.LastBackup, m.LastBackupUnixMs = r.ID, r.member(Family(v)).TakenUnixMs
			some = true
		}
	}
	if some {
		plan.Effects = append(plan.Effects, "The schedules of these volumes pause until you accept them. The last backup of each is kept until you delete it.")
		plan.Warnings = append(plan.Warnings, "A backup or a standby may have newer data than the survivors. If a volume's last backup was taken after "+
			"they last heard from a leader, consider restoring it or promoting the standby, instead of accepting the volume.")
	}
}
