package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
)

const (
	// latest selects the backup with the newest data of a volume.
	latest = "latest"
	// A page of a list ends with the group that reaches pageMax volume backups, or pageMembersMax entries in their groups.
	pageMax        = 1000
	pageMembersMax = 8000
	// warningsMax limits the warnings of a list.
	warningsMax = 100
	// listWait is how long a list waits for the first scan of a repository.
	listWait = 2 * time.Second
)

var backupID = regexp.MustCompile(`^[0-9]{8}-[0-9]{6}-[0-9a-f]{6}$`)

// volumeFilter selects the backups of a volume: those made under its name, and those of the volume that has the name now.
type volumeFilter struct{ name, family string }

// filter returns the filter for a name, which is empty for all volumes. The caller holds the turn or the lock.
func (b *Backups) filter(name string) volumeFilter {
	f := volumeFilter{name: name}
	if v, err := b.o.Catalog.Volumes.Named(name); err == nil {
		f.name, f.family = v.Name, Family(v)
	}
	return f
}

func (f volumeFilter) member(m *member) bool {
	return f.name == "" || m.Volume == f.name || m.Family == f.family
}

func (f volumeFilter) message(m *metav1.VolumeBackup) bool {
	return f.member(&member{Volume: m.GetVolume(), Family: m.GetRef().GetFamily()})
}

// pick returns the selected volumes of a group. If volumes have swapped names, the name in the backup decides.
func (f volumeFilter) pick(g []*metav1.VolumeBackup) (out []*metav1.VolumeBackup) {
	for _, m := range g {
		if m.GetVolume() == f.name {
			return []*metav1.VolumeBackup{m}
		}
		if f.message(m) {
			out = append(out, m)
		}
	}
	return out
}

// asForeign returns a copy of another cluster's group, as it is shown.
func asForeign(g []*metav1.VolumeBackup, repository string) (out []*metav1.VolumeBackup) {
	for _, m := range g {
		m = proto.CloneOf(m)
		m.Repository = repository
		m.Foreign = true
		out = append(out, m)
	}
	return out
}

// repositories returns the named repository, or all.
func (b *Backups) repositories(name string) ([]*jobs.Repository, error) {
	if name == "" {
		return b.o.Jobs.Repositories.All(), nil
	}
	r, err := b.o.Jobs.Repositories.Find(name)
	return []*jobs.Repository{r}, err
}

// selected checks a selector, and returns the repositories in which to look.
func (b *Backups) selected(sel *metav1.BackupSelector) ([]*jobs.Repository, error) {
	switch {
	case sel.GetId() == "":
		return nil, apierr.New(apierr.Invalid, "the id of the backup is missing: see ashlar backup list")
	case sel.GetId() == latest && sel.GetVolume() == "":
		return nil, apierr.New(apierr.Invalid, "the latest backup needs the name of a volume")
	}
	repositories, err := b.repositories(sel.GetRepository())
	if err != nil {
		return nil, err
	}
	if len(repositories) == 0 {
		return nil, apierr.New(apierr.NotFound, "the cluster has no repository: add the one with the backup (ashlar repository add)")
	}
	return repositories, nil
}

// Resolve returns the selected volumes of one complete group, in its order. A volume that this cluster has backed up
// takes precedence over other clusters' volumes with its name. The latest backup of a volume is refused if several selected
// clusters have backups of it. If ctx is done first, a retry continues the search.
func (b *Backups) Resolve(ctx context.Context, sel *metav1.BackupSelector) ([]*metav1.VolumeBackup, error) {
	repositories, err := b.selected(sel)
	if err != nil {
		return nil, err
	}
	var unread error
	for _, r := range repositories {
		unread = cmp.Or(unread, b.awaitScanned(ctx, r.Name))
	}
	if unread != nil && sel.GetId() == latest { // the list may lack newer backups
		return nil, unread
	}
	f, found, err := b.ownCandidates(repositories, sel)
	if err == nil && len(found) == 0 && (sel.GetId() == latest || backupID.MatchString(sel.GetId())) {
		found, err = b.foreignCandidates(ctx, repositories, sel, f)
	}
	switch {
	case err != nil:
		return nil, err
	case len(found) > 0:
		return b.choose(ctx, repositories, sel, preferCurrent(found, f))
	case unread != nil:
		return nil, unread
	case sel.GetId() == latest:
		return nil, apierr.New(apierr.NotFound, "there is no backup of volume %q: see ashlar backup list --scan", f.name)
	case f.name != "":
		return nil, apierr.New(apierr.NotFound, "there is no backup %.64q of volume %q: see ashlar backup list --scan", sel.GetId(), f.name)
	}
	return nil, apierr.New(apierr.NotFound, "there is no backup %.64q: see ashlar backup list --scan", sel.GetId())
}

// ownCandidates returns the selected volumes of this cluster's backups that sel may mean.
func (b *Backups) ownCandidates(repositories []*jobs.Repository, sel *metav1.BackupSelector) (f volumeFilter, found [][]*metav1.VolumeBackup, err error) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	f = b.filter(sel.GetVolume())
	if !strings.HasPrefix(b.cluster, sel.GetCluster()) {
		return f, nil, nil
	}
	for _, repository := range repositories {
		l := b.list(repository.Name)
		r := l.backups[sel.GetId()]
		if sel.GetId() == latest {
			r = l.latest(f.family)
			if r != nil && !r.FromCopy {
				found = append(found, r.messages(b.cluster, func(m *member) bool { return m.Family == f.family }))
				continue
			}
			if r == nil {
				r = l.latestOf(f)
			}
			if r != nil && r.FromCopy {
				return f, nil, fromCopyError(r, f.name)
			}
		}
		if r != nil && r.State == incomplete {
			return f, nil, apierr.New(apierr.Precondition, "%s", incompleteText(r))
		}
		if r != nil && r.State == listed {
			if g := f.pick(r.messages(b.cluster, nil)); len(g) > 0 {
				found = append(found, g)
			}
		}
	}
	return f, found, nil
}

func (r *backup) has(f volumeFilter) bool {
	return slices.ContainsFunc(r.Members, func(m member) bool { return f.member(&m) })
}

func incompleteText(r *backup) string {
	return fmt.Sprintf("backup %s of %s in repository %q is incomplete, because a manifest is missing or unreadable: "+
		"put the manifest back and run ashlar backup list --scan, or run ashlar backup delete %[1]s", r.ID, format.Few(r.volumes(), namesMax), r.Repository)
}

// foreignCandidates is like ownCandidates for other clusters. A repository that cannot be read matters only if the
// result may depend on it.
func (b *Backups) foreignCandidates(ctx context.Context, repositories []*jobs.Repository, sel *metav1.BackupSelector, f volumeFilter) (found [][]*metav1.VolumeBackup, err error) {
	outcomes := b.awaitScans(ctx, repositories, func(repository string) (*scan, error) {
		if sel.GetId() == latest {
			return b.awaitScan(ctx, repository, true, false)
		}
		result, err := b.ask(ctx, repository, &metav1.ScanWork{Id: sel.GetId()})
		return &scan{foreign: Groups(result.GetBackups())}, err
	})
	for i, o := range outcomes {
		if err = cmp.Or(err, o.err); o.err != nil {
			continue
		}
		for _, g := range o.s.foreign {
			if cluster := g[0].GetRef().GetCluster(); cluster != b.cluster && strings.HasPrefix(cluster, sel.GetCluster()) && len(f.pick(g)) > 0 {
				found = append(found, asForeign(f.pick(g), repositories[i].Name))
			}
		}
	}
	if len(found) > 0 && sel.GetId() != latest {
		return found, nil
	}
	return found, err
}

// preferCurrent returns the candidates of the volume that has the name now, or all if there are none.
func preferCurrent(found [][]*metav1.VolumeBackup, f volumeFilter) [][]*metav1.VolumeBackup {
	other := func(g []*metav1.VolumeBackup) bool { return g[0].GetRef().GetFamily() != f.family }
	if current := slices.DeleteFunc(slices.Clone(found), other); len(current) > 0 {
		return current
	}
	return found
}

// newest returns the candidate with the newest data, or an error if the candidates are ambiguous.
func (b *Backups) newest(found [][]*metav1.VolumeBackup) ([]*metav1.VolumeBackup, error) {
	if err := CheckOneCluster(slices.Concat(found...), found[0][0].GetVolume(), b.cluster); err != nil {
		return nil, err
	}
	best := latestGroup(found)
	for _, g := range found {
		if id := g[0].GetRef().GetId(); id == best[0].GetRef().GetId() && g[0].GetRepository() != best[0].GetRepository() {
			return nil, apierr.New(apierr.Precondition, "repositories %q and %q both have backup %s: choose one with --repository",
				best[0].GetRepository(), g[0].GetRepository(), id)
		}
	}
	return best, nil
}

// choose returns the candidate with the newest data, or an error if the selector is ambiguous.
func (b *Backups) choose(ctx context.Context, repositories []*jobs.Repository, sel *metav1.BackupSelector, found [][]*metav1.VolumeBackup) ([]*metav1.VolumeBackup, error) {
	best, err := b.newest(found)
	if err != nil {
		return nil, err
	}
	if sel.GetId() == latest {
		if err := b.checkOneHistory(ctx, repositories, sel, best[0]); err != nil {
			return nil, err
		}
	}
	return best, nil
}

// listEntry is a group in a list. It is converted to messages only if it is on the page.
type listEntry struct {
	key     string
	own     *backup
	foreign []*metav1.VolumeBackup
	// beforeSalvage is as in metav1.VolumeBackup.
	beforeSalvage bool
}

// List returns a page of the list of backups. A group is never split between pages.
func (b *Backups) List(ctx context.Context, q *metav1.ListBackupsRequest) (*metav1.ListBackupsReply, error) {
	repositories, err := b.repositories(q.GetRepository())
	if err != nil {
		return nil, err
	}
	if q.GetAsOfUnixMs() != 0 {
		return b.listAsOf(ctx, repositories, q)
	}
	out := &metav1.ListBackupsReply{}
	entries, err := b.readForList(ctx, repositories, q, out)
	if err != nil {
		return nil, err
	}
	b.mu.RLock()
	f := b.filter(q.GetVolume())
	for _, repository := range repositories {
		l := b.list(repository.Name)
		for _, id := range slices.Sorted(maps.Keys(l.backups)) {
			switch r := l.backups[id]; {
			case !r.has(f):
			case r.State == listed:
				entries = append(entries, listEntry{key: id + "/" + b.cluster + "/" + r.Repository, own: r, beforeSalvage: b.beforeSalvage(r)})
			case r.State == incomplete:
				out.Warnings = append(out.Warnings, incompleteText(r))
			}
		}
	}
	b.mu.RUnlock()
	out.Warnings = out.Warnings[:min(len(out.Warnings), warningsMax)]
	if q.GetAfter() != "" {
		out.Warnings = nil
	}
	b.fillPage(out, entries, q, f)
	return out, nil
}

// fillPage adds the entries of the requested page to out.
func (b *Backups) fillPage(out *metav1.ListBackupsReply, entries []listEntry, q *metav1.ListBackupsRequest, f volumeFilter) {
	order := 1
	members := 0
	limit := int(min(cmp.Or(q.GetLimit(), pageMax), pageMax))
	if q.GetNewestFirst() {
		order = -1
	}
	entries = slices.DeleteFunc(entries, func(e listEntry) bool { return q.GetAfter() != "" && order*cmp.Compare(e.key, q.GetAfter()) <= 0 })
	slices.SortFunc(entries, func(a, b listEntry) int { return order * cmp.Compare(a.key, b.key) })
	entries = slices.DeleteFunc(entries, func(e listEntry) bool { return e.own == nil && !slices.ContainsFunc(e.foreign, f.message) })
	for i, e := range entries {
		if len(out.Backups) >= limit || members >= pageMembersMax {
			out.Next = entries[i-1].key
			break
		}
		g := slices.DeleteFunc(slices.Clone(e.foreign), func(m *metav1.VolumeBackup) bool { return !f.message(m) })
		if e.own != nil {
			g = e.own.messages(b.cluster, f.member)
			for _, m := range g {
				m.BeforeSalvage = e.beforeSalvage
			}
		}
		for _, m := range g {
			out.Backups = append(out.Backups, m)
			members += len(m.GetGroup())
		}
	}
}

// readForList waits for the scans that a list needs, and returns the groups of other clusters. It adds warnings to out.
func (b *Backups) readForList(ctx context.Context, repositories []*jobs.Repository, q *metav1.ListBackupsRequest, out *metav1.ListBackupsReply) (entries []listEntry, err error) {
	outcomes := b.awaitScans(ctx, repositories, func(repository string) (*scan, error) {
		if q.GetScan() {
			return b.awaitScan(ctx, repository, true, q.GetAfter() != "")
		}
		brief, cancel := context.WithTimeout(ctx, listWait)
		defer cancel()
		err := b.awaitScanned(brief, repository)
		if err != nil && brief.Err() != nil {
			err = errors.New("it is still being read")
		}
		return nil, err
	})
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	for i, r := range repositories {
		switch o := outcomes[i]; {
		case o.err != nil && q.GetScan() && len(repositories) == 1:
			return nil, o.err
		case o.err != nil:
			out.Warnings = append(out.Warnings, fmt.Sprintf("the list of repository %q may be out of date: %v", r.Name, o.err))
		case o.s != nil:
			out.Warnings = append(out.Warnings, o.s.warnings...)
			for _, g := range o.s.foreign {
				entries = append(entries, listEntry{key: g[0].GetRef().GetId() + "/" + g[0].GetRef().GetCluster() + "/" + r.Name, foreign: g})
			}
		}
	}
	return entries, nil
}

// VolumesIn returns the names of the volumes in a listed backup. An empty repository means any. A nil Backups has none.
func (b *Backups) VolumesIn(repository, id string) []string {
	if b == nil {
		return nil
	}
	b.mu.RLock()
	defer b.mu.RUnlock()
	for name, l := range b.mu.lists {
		if r := l.backups[id]; r != nil && (repository == "" || repository == name) {
			return r.volumes()
		}
	}
	return nil
}
