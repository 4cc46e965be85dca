package backups

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Match says that a snapshot of a volume has the content of a backup.
type Match struct {
	// Repository is the id of the repository.
	Repository string `json:"repository"`
	Backup     Ref    `json:"backup"`
	// UnchangedSince is as in metav1.VolumeBackup.
	UnchangedSince Ref `json:"unchanged_since,omitzero"`
	// Cut is 0 if there is no such snapshot.
	Cut uint64 `json:"cut,omitempty"`
}

// origin is the record of the backup from which a volume was last restored or promoted.
type origin struct {
	Match
	Volume layout.VolumeID `json:"volume"`
	// Since is a backup id that sorts the origin among the cluster's own backups.
	Since       string `json:"since"`
	SinceUnixMs int64  `json:"since_unix_ms"`
	Era         uint64 `json:"era,omitempty"`
	// NextCut sorts it among the snapshots: only later ones have at least this number. The previous release omits it.
	NextCut uint64 `json:"next_cut,omitempty"`
}

func originKey(id layout.VolumeID) string { return fmt.Sprintf("%016x", uint64(id)) }

// RecordOrigin records that a volume was restored or promoted from a backup, which becomes the parent of its next backup
// in that repository. It adds one change to x, and shares another with jobs.Engine.Start.
func (b *Backups) RecordOrigin(x *metastore.Tx, volume layout.VolumeID, m Match) {
	r := &origin{Match: m, Volume: volume, Since: b.o.Jobs.NewBackupID(x), SinceUnixMs: b.o.Now().UnixMilli(), Era: b.o.Era}
	r.NextCut = b.o.Catalog.Snapshots.NextNumber()
	x.Put(originTable, originKey(volume), r)
	x.Apply(func() { b.mu.origins[volume] = r })
}

// Origin returns what RecordOrigin has recorded. Cut is 0 if the snapshot no longer matches. The caller holds the turn or
// the lock.
func (b *Backups) Origin(volume layout.VolumeID) (Match, bool) {
	r := b.mu.origins[volume]
	if r == nil {
		return Match{}, false
	}
	m := r.Match
	m.Cut = b.matching(volume, layout.Base{Volume: volume, Version: r.Cut}, r.Era)
	return m, true
}

// Matches returns the snapshots of a volume that have the content of a backup, newest first. The caller holds the turn or
// the lock.
func (b *Backups) Matches(volume layout.VolumeID) (out []Match) {
	v := b.o.Catalog.Volumes.Record(volume)
	if v == nil {
		return nil
	}
	if m, _ := b.Origin(volume); m.Cut != 0 {
		out = append(out, m)
	}
	for _, repository := range b.o.Jobs.Repositories.All() {
		for _, r := range slices.Backward(b.list(repository.Name).chains[Family(v)]) {
			if m := b.match(repository.ID, r, v); m.Cut != 0 {
				out = append(out, m)
			}
		}
	}
	slices.SortStableFunc(out, func(a, b Match) int { return cmp.Compare(b.Cut, a.Cut) })
	return out
}

// match describes a backup that includes v.
func (b *Backups) match(repositoryID string, r *backup, v *catalog.VolumeRecord) Match {
	m := r.member(Family(v))
	return Match{
		Repository: repositoryID, Backup: Ref{b.cluster, m.Family, r.ID}, UnchangedSince: m.UnchangedSince, Cut: b.matching(v.ID, m.Source, r.Era),
	}
}

// matching returns the cut of a snapshot that had the content of a backup in some era, or 0 unless it is certain to be
// a snapshot of the volume that still has it.
func (b *Backups) matching(volume layout.VolumeID, source layout.Base, era uint64) uint64 {
	if r := b.snapshot(source); r != nil && source.Volume == volume && era == b.o.Era && len(r.Lost) == 0 {
		return r.Cut
	}
	return 0
}

// snapshot returns a ready snapshot, or nil.
func (b *Backups) snapshot(version layout.Base) *snapshots.Record {
	for _, r := range b.o.Catalog.Snapshots.Records(version.Volume) {
		if r.Cut == version.Version && r.State == snapshots.Ready {
			return r
		}
	}
	return nil
}

// parent returns the parent and the base for the next backup of a volume: its newest backup in the repository, or its
// origin if that is newer. The zero Match means a full backup.
func (b *Backups) parent(repository, repositoryID string, v *catalog.VolumeRecord) (m Match) {
	l := b.list(repository)
	name := Family(v)
	since := ""
	if r := l.newest(name); r != nil {
		m = b.match(repositoryID, r, v)
		since = r.ID
	}
	if r := b.mu.origins[v.ID]; r != nil && r.Repository == repositoryID && r.Backup.Family == name && r.Since > since {
		if r.Backup.Cluster != b.cluster || b.own(repository, r.Backup) != nil {
			m, _ = b.Origin(v.ID)
		}
	}
	return m
}

// protect is the guard of the snapshots that a job reads, that are about to get a job, or that are a base.
func (b *Backups) protect(r *snapshots.Record) snapshots.Protection {
	if ids := b.mu.reads[r.Version()]; len(ids) > 0 {
		return snapshots.Protection{Job: ids[0], Kind: kindBackup}
	}
	if b.mu.starting[r.Request] != nil {
		return snapshots.Protection{Retain: true}
	}
	if v := b.o.Catalog.Volumes.Record(r.Volume); v != nil {
		for _, repository := range b.o.Jobs.Repositories.All() {
			if b.parent(repository.Name, repository.ID, v).Cut == r.Cut || b.outlivesManifest(repository, v, r.Cut) {
				return snapshots.Protection{Retain: true}
			}
		}
	}
	return snapshots.Protection{}
}

// outlivesManifest reports whether a snapshot is that of a backup whose manifest is not found, and that no newer backup has
// followed. It may be the only copy of that data.
func (b *Backups) outlivesManifest(repository *jobs.Repository, v *catalog.VolumeRecord, cut uint64) bool {
	l := b.list(repository.Name)
	family := Family(v)
	newest := l.newest(family)
	for id := range l.damaged {
		r := l.backups[id]
		followed := newest != nil && newest.ID > id
		if r.State == incomplete && !followed && r.member(family) != nil && b.match(repository.ID, r, v).Cut == cut {
			return true
		}
	}
	return false
}

// setReadsLocked replaces the snapshots that a job reads.
func (b *Backups) setReadsLocked(job uint64, was, now []backupPart) {
	for _, version := range readBy(was) {
		b.mu.reads[version] = slices.DeleteFunc(b.mu.reads[version], func(id uint64) bool { return id == job })
		if len(b.mu.reads[version]) == 0 {
			delete(b.mu.reads, version)
		}
	}
	for _, version := range readBy(now) {
		b.mu.reads[version] = append(b.mu.reads[version], job)
	}
}

// readBy returns the snapshots and bases of a backup job.
func readBy(parts []backupPart) (out []layout.Base) {
	for i := range parts {
		p := &parts[i]
		out = append(out, p.Source)
		if p.Base != 0 {
			out = append(out, layout.Base{Volume: p.Source.Volume, Version: p.Base})
		}
	}
	return out
}

// loadReads protects the snapshots of the jobs that an earlier term has started.
func (b *Backups) loadReads() error {
	for _, j := range b.o.Jobs.Jobs() {
		if j.Kind != kindBackup {
			continue
		}
		d, err := decode[backupJob](j)
		if err != nil {
			return err
		}
		b.setReadsLocked(j.ID, nil, d.Parts)
	}
	return nil
}
