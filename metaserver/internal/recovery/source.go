package recovery

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/backuporder"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
)

// source is what a repository has of the lost cluster.
type source struct {
	cluster string
	// description is empty if the repository has none.
	description
	// latest has the backup to restore for each family, and elsewhere the last one of each other cluster.
	latest    map[string]*metav1.VolumeBackup
	elsewhere map[string][]*metav1.VolumeBackup
	warnings  []string
}

// reader reads one repository.
type reader struct {
	// own is the id of this cluster.
	own string
	ask func(context.Context, *metav1.WorkSpec) (*metav1.WorkResult, error)
	// repository is the name in the request, quoted for a shell, and asOf its time. Both may be zero.
	repository string
	asOf       int64

	warnings []string
}

func (r *reader) scan(ctx context.Context, q *metav1.ScanWork) ([]*metav1.VolumeBackup, error) {
	out, err := r.ask(ctx, backups.AsOf(r.asOf, &metav1.WorkSpec{Work: &metav1.WorkSpec_Scan{Scan: q}}))
	r.warnings = slices.Concat(r.warnings, out.GetWarnings(), out.GetNotes())
	return out.GetBackups(), err
}

// read returns the source for the cluster whose id starts with prefix.
func (r *reader) read(ctx context.Context, prefix string) (*source, error) {
	documents, err := r.ask(ctx, backups.AsOf(r.asOf, getDescriptions("")))
	if err != nil {
		return nil, err
	}
	r.warnings = append(r.warnings, documents.GetWarnings()...)
	newest, err := r.scan(ctx, &metav1.ScanWork{Newest: 1})
	if err != nil {
		return nil, err
	}

	s, err := r.choose(strings.ToLower(prefix), documents.GetDocuments(), newest)
	if apierr.Is(err, apierr.NotFound) {
		return nil, r.explainNothing(ctx, err, strings.ToLower(prefix), documents.GetDocuments())
	}
	if err != nil {
		return nil, err
	}

	found := manifests{}
	for _, b := range newest {
		if ref := b.GetRef(); ref.GetCluster() == s.cluster {
			found[ref.GetFamily()] = &listing{limit: 1, backups: []*metav1.VolumeBackup{b}}
		} else {
			s.elsewhere[ref.GetFamily()] = append(s.elsewhere[ref.GetFamily()], b)
		}
	}
	if s.latest, err = r.latest(ctx, s.cluster, found); err != nil {
		return nil, err
	}

	err = r.origins(ctx, s)
	if err == nil && s.onlyDeleted() {
		if advice := r.adviseAsOf(ctx, s.cluster); advice != "" {
			r.warnings = append(r.warnings, advice)
		}
	}
	slices.Sort(r.warnings)
	s.warnings = slices.Compact(r.warnings)
	return s, err
}

// choose selects the lost cluster. It ignores clusters that have stored nothing but an empty description, and this one
// unless an earlier time is wanted. Even then, it prefers another one if this one had nothing to restore.
func (r *reader) choose(prefix string, documents []*metav1.Document, newest []*metav1.VolumeBackup) (*source, error) {
	all := map[string]string{}
	described := map[string]*description{}
	unreadable := map[string]error{}
	last := map[string]string{}
	for _, b := range newest { // sorted by id
		all[b.GetRef().GetCluster()] = "without a description"
		last[b.GetRef().GetCluster()] = "; " + backups.HistoryOf(b).String()
	}
	for _, doc := range documents {
		id := doc.GetCluster()
		d, err := decodeDescription(doc.GetContent())
		described[id], unreadable[id] = d, err
		switch {
		case err != nil:
			all[id] = "with an unreadable description"
		case len(d.Volumes)+len(d.Targets) > 0:
			all[id] = fmt.Sprintf("%d volumes, last changed %s UTC", len(d.Volumes), time.UnixMilli(d.UnixMs).UTC().Format(time.DateTime))
		}
	}
	ownIsNew := last[r.own] == "" && unreadable[r.own] == nil && !described[r.own].hasOrigins()
	if r.asOf == 0 || ownIsNew && prefix == "" && len(all) > 1 {
		delete(all, r.own)
	}

	var list, matches []string
	for _, id := range slices.Sorted(maps.Keys(all)) {
		list = append(list, "\n  "+id+": "+all[id]+last[id])
		if strings.HasPrefix(id, prefix) {
			matches = append(matches, id)
		}
	}
	switch {
	case len(all) == 0 && r.asOf != 0:
		return nil, apierr.New(apierr.NotFound, "the repository had no volumes or backups at that time")
	case len(all) == 0:
		return nil, apierr.New(apierr.NotFound, "the repository has no backups of another cluster: to restore a volume of this one, run ashlar backup restore")
	case len(matches) == 0:
		return nil, apierr.New(apierr.NotFound, "the repository has no other cluster %.40q: it has%s", prefix, strings.Join(list, ""))
	case len(matches) > 1:
		return nil, apierr.New(apierr.Invalid, "the repository has several clusters: select one with --cluster ID:%s", strings.Join(list, ""))
	case unreadable[matches[0]] != nil:
		return nil, apierr.New(apierr.Precondition, "cannot read the description of cluster %s: %v", matches[0], unreadable[matches[0]])
	}

	s := &source{cluster: matches[0], elsewhere: map[string][]*metav1.VolumeBackup{}}
	if d := described[s.cluster]; d != nil {
		s.description = *d
	}
	return s, nil
}

// hasOrigins reports whether a volume was restored or promoted from a backup. d may be nil.
func (d *description) hasOrigins() bool {
	return d != nil && slices.ContainsFunc(d.Volumes, func(v volume) bool { return v.Origin != backups.Ref{} })
}

// listing has the newest manifests of a family, newest first. There may be older ones if it has limit entries.
type listing struct {
	limit   uint32
	backups []*metav1.VolumeBackup
}

// manifests has the listings of one cluster, by family.
type manifests map[string]*listing

func (l *listing) truncated() bool { return l != nil && uint32(len(l.backups)) >= l.limit }

// newestComplete returns the backup of a family with the newest data whose group has all its manifests, or nil. If the
// listings are too short to tell, it returns the families that need a longer one instead.
func (m manifests) newestComplete(family string) (best *metav1.VolumeBackup, short []string) {
	for _, b := range m[family].backups {
		id := b.GetRef().GetId()
		complete := true
		for _, member := range b.GetGroup() {
			switch l := m[member.GetFamily()]; {
			case l != nil && slices.ContainsFunc(l.backups, func(o *metav1.VolumeBackup) bool { return o.GetRef().GetId() == id }):
			case l.truncated() && l.backups[len(l.backups)-1].GetRef().GetId() > id:
				short = append(short, member.GetFamily())
			default:
				complete = false
			}
		}

		switch {
		case complete && len(short) > 0:
			return nil, short
		case complete:
			if best == nil || backuporder.Compare(backups.AgeOf(b), backups.AgeOf(best)) > 0 {
				best = b
			}
			if backups.AgeOf(b).InOrder() { // otherwise a backup with a lower id may have newer data
				return best, nil
			}
		}
		short = nil
	}
	if m[family].truncated() {
		return nil, []string{family}
	}
	return best, nil
}

// latest returns the newest complete backup of each family. It reads older manifests only where the newest one is not
// enough, because a repository may have very many.
func (r *reader) latest(ctx context.Context, cluster string, found manifests) (map[string]*metav1.VolumeBackup, error) {
	for limit := uint32(8); ; limit = uint32(min(8*uint64(limit), math.MaxInt32)) {
		out := map[string]*metav1.VolumeBackup{}
		short := []string(nil)
		for family := range found {
			b, more := found.newestComplete(family)
			short = append(short, more...)
			if b != nil {
				out[family] = b
			}
		}
		if len(short) == 0 {
			return out, nil
		}

		slices.Sort(short)
		short = slices.Compact(short)
		more, err := r.scan(ctx, &metav1.ScanWork{Cluster: cluster, Families: short, Newest: limit})
		if err != nil {
			return nil, err
		}
		for _, family := range short {
			found[family] = &listing{limit: limit}
		}
		slices.SortFunc(more, func(a, b *metav1.VolumeBackup) int { return strings.Compare(b.GetRef().GetId(), a.GetRef().GetId()) })
		for _, b := range more {
			if l := found[b.GetRef().GetFamily()]; l != nil {
				l.backups = append(l.backups, b)
			}
		}
	}
}

// origins handles the volumes that the lost cluster had restored or promoted from another cluster's backup, and had not
// backed up since. That backup is then the latest one.
func (r *reader) origins(ctx context.Context, s *source) error {
	wanted := map[backups.Ref][]string{}
	for _, v := range s.Volumes {
		b := s.latest[v.Family]
		stale := b == nil || (backups.RefOf(b.GetOrigin()) != v.Origin && b.GetRef().GetId() <= s.LastBackup)
		fromOtherCluster := v.Origin.Family == v.Family && v.Origin.Cluster != s.cluster
		if stale && fromOtherCluster && !v.Standby {
			group := backups.Ref{Cluster: v.Origin.Cluster, ID: v.Origin.ID}
			wanted[group] = append(wanted[group], v.Family)
		}
	}

	for group, families := range wanted {
		found, err := r.scan(ctx, &metav1.ScanWork{Cluster: group.Cluster, Id: group.ID, Families: families})
		if err != nil {
			return err
		}
		for _, b := range found {
			s.latest[b.GetRef().GetFamily()] = b
		}
	}
	return nil
}
