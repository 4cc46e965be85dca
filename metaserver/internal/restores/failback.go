package restores

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// adoptDepthMax is the longest chain of bases that a volume may have at a failback. Its promotion may add one.
const adoptDepthMax = 24

// liveVersion selects a volume's current content in a comparison. A follower may not have the last writes yet, so adopt
// compares again, with a snapshot.
const liveVersion = ^uint64(0)

// checkFailback returns, by family, the members for the ordinary volumes that have the identities of some backups. It
// fails if hosts use one, or if one has writes that the backups lack and q does not allow that.
func (m *Manager) checkFailback(ctx context.Context, repository *jobs.Repository, q *CreateRequest, chosen []*metav1.VolumeBackup) (map[string]member, error) {
	local := map[string]member{}
	var volumes, diverged []*catalog.VolumeRecord
	var members []member
	var luns []string
	err := m.read(func() error {
		for _, b := range chosen {
			naa, err := identityOf(b)
			if err != nil {
				return err
			}
			v := m.volumes.WithIdentity(naa)
			if v == nil || v.Trash != nil || v.Clone.Inbound.Kind == snapshots.InboundStandby {
				continue
			}
			if err := m.volumes.AdmitStandby(v); err != nil {
				return err
			}
			if len(v.Clone.Origin.Bases) > adoptDepthMax {
				return apierr.New(apierr.Exhausted, "volume %q inherits through %d snapshots: flatten it first (ashlar volume flatten %[1]s --wait)",
					v.Name, len(v.Clone.Origin.Bases))
			}

			own := m.localMember(v, repository.ID, b)
			members = append(members, own)
			local[own.Family] = own
			volumes, luns = append(volumes, v), append(luns, m.volumes.Mapped(v.ID)...)
		}
		return nil
	})

	if err == nil && len(luns) > 0 {
		err = q.Unused(ctx, nameList(volumes), luns)
	}
	if err != nil || q.ReplaceLocal {
		return local, err
	}

	for i, v := range volumes {
		switch differs, err := m.diverged(ctx, &members[i], v, snapshots.Version{Cut: liveVersion, Map: v.Content().Map}); {
		case err != nil:
			return nil, err
		case differs:
			diverged = append(diverged, v)
		}
	}
	if len(diverged) > 0 {
		return nil, conflict(repository.Name, diverged, chosen)
	}
	return local, nil
}

// conflict returns the error for a failback after both clusters have written.
func conflict(repository string, diverged []*catalog.VolumeRecord, chosen []*metav1.VolumeBackup) error {
	var names []string
	for _, b := range chosen {
		names = append(names, b.GetVolume())
	}
	ref := chosen[0].GetRef()
	return apierr.New(apierr.Precondition, "this cluster may have writes to %s that backup %s of cluster %s lacks. Nothing was changed. Choose one side:\n"+
		"  To continue with the other cluster's data, and keep the local data in a snapshot:\n    %s --replace-local\n"+
		"  To continue with the local data, leave the volumes as they are. This restores the other cluster's data beside them:\n"+
		"    ashlar backup restore %[2]s --repository %[5]s --suffix -other",
		nameList(diverged), ref.GetId(), ref.GetCluster(), createCommand(source{repository, ref.GetCluster()}, names), repository)
}

// localMember returns the member for an ordinary volume that is to follow the cluster of b. Its Base is the newest snapshot
// that equals a backup, preferably one of the common history. The caller holds the lock.
func (m *Manager) localMember(v *catalog.VolumeRecord, repository string, b *metav1.VolumeBackup) member {
	out := member{Volume: v.ID, Family: b.GetRef().GetFamily(), Name: b.GetVolume()}
	for _, match := range m.o.Backups.Matches(v.ID) {
		if match.Repository != repository || m.snapshot(v.ID, match.Cut) == nil {
			continue
		}
		shared := common(match, b)
		if out.Base.Cut == 0 || (shared && !out.Common) {
			out.Base = applied{Cut: match.Cut, Backup: match.Backup, Salvage: v.Salvage.Number}
			out.Common = shared
		}
	}
	return out
}

// common reports whether the history of another cluster's backup contains the content of a local snapshot.
func common(local backups.Match, other *metav1.VolumeBackup) bool {
	last := local.Backup
	first := local.UnchangedSince
	origin := backups.RefOf(other.GetOrigin())
	if first.ID == "" {
		first = last
	}

	switch theirs := backups.RefOf(other.GetRef()); {
	case first.Cluster == theirs.Cluster && first.ID <= theirs.ID: // nothing was written here since the promotion
		return true
	case origin.ID == "" || origin.Family != last.Family: // the other cluster has not continued from a backup of this volume
		return false
	case origin.Cluster != last.Cluster:
		return origin == first
	}

	// The local content was the same in all backups from first to last, so the origin may be any of them.
	return origin.ID <= last.ID && (first.Cluster != last.Cluster || first.ID <= origin.ID)
}

// diverged reports whether a version of a volume may have writes that the followed cluster lacks.
func (m *Manager) diverged(ctx context.Context, b *member, v *catalog.VolumeRecord, now snapshots.Version) (bool, error) {
	m.w.RLock()
	base := m.snapshot(v.ID, b.Base.Cut)
	m.w.RUnlock()
	if base == nil || !b.Common || base.Size != now.Map.Size {
		return true, nil
	}

	for at := int64(0); at < now.Map.Size; {
		changes, next, err := m.o.Differ.Diff(ctx, versionOf(v, base), now, at)
		if err != nil || len(changes) > 0 {
			return true, err
		}
		at = next
	}
	return false, nil
}

// adopt takes the snapshot of the local content at the start of a failback. A promotion returns to it until a backup has
// been applied. It is an ordinary snapshot unless it proves to have no writes of its own, so it also keeps what hosts wrote
// after checkFailback.
func (m *Manager) adopt(ctx context.Context, s *standby) error {
	var volumes []*catalog.VolumeRecord
	var indexes []int
	err := m.read(func() error {
		all, err := m.settled(s)
		for i, v := range all {
			if s.Members[i].Adopting != 0 {
				volumes, indexes = append(volumes, v), append(indexes, i)
			}
		}
		return err
	})
	if err == nil {
		volumes, err = m.fenced(ctx, volumes)
	}
	if err != nil {
		return err
	}

	// If one volume has writes of its own, the snapshots of all are kept, because they belong together.
	cut, err := m.localSnapshot(ctx, s, volumes)
	keep := false
	for k := 0; k < len(volumes) && !keep && err == nil; k++ {
		keep, err = m.diverged(ctx, &s.Members[indexes[k]], volumes[k], snapshots.Version{Cut: cut, Map: volumes[k].Content().Map})
	}
	if err != nil {
		return err
	}

	// The volumes get a new flag number, which the copysets store before the first write. repaired relies on that.
	return m.change(ctx, s, func(x *metastore.Tx, next *standby, all []*catalog.VolumeRecord) error {
		flag := m.o.Catalog.Snapshots.Number(x)
		then := x.Then()
		for k, i := range indexes {
			b := &next.Members[i]
			v := *all[i]
			r := m.snapshot(v.ID, cut)
			switch {
			case r == nil:
				return apierr.New(apierr.NotFound, "the snapshot of volume %q was deleted", v.Name)
			case keep:
				b.Kept = cut
			default:
				m.o.Catalog.Snapshots.Own(then, r)
			}
			b.Adopting = 0
			b.CleanAt = volumes[k].Access
			b.Applied = applied{Cut: cut, TakenUnixMs: r.CreatedUnixMs, Salvage: v.Salvage.Number}
			v.Clone.Inbound.FlagNumber = flag
			m.volumes.Put(x, &v)
		}
		return nil
	})
}

// localSnapshot returns the cut of the snapshot for adopt, which an earlier attempt may have taken.
// The prefix of its call id is hidden state: see metaserver/DESIGN.md.
func (m *Manager) localSnapshot(ctx context.Context, s *standby, volumes []*catalog.VolumeRecord) (cut uint64, err error) {
	call := fmt.Sprint("failback ", s.ID, " ")
	m.w.RLock()
	for _, r := range m.o.Catalog.Snapshots.Records(volumes[0].ID) {
		lacks := func(v *catalog.VolumeRecord) bool { return m.snapshot(v.ID, r.Cut) == nil }
		if strings.HasPrefix(r.Request, call) && !slices.ContainsFunc(volumes, lacks) {
			cut = r.Cut
		}
	}
	m.w.RUnlock()
	if cut != 0 {
		return cut, nil
	}
	return m.takeSnapshot(ctx, volumes, "before-standby-"+time.Now().UTC().Format("20060102-150405"), call)
}
