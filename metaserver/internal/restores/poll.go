package restores

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/backuporder"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
)

const (
	// pollPerFamily stretches the interval between polls, so that many standbys list at most 20 families per second.
	pollPerFamily = 50 * time.Millisecond
	// scanFamilies is the number of families in one scan, and scanMax bounds the wait for it.
	scanFamilies = 256
	scanMax      = time.Minute
	// searchDepth is the number of each volume's newest backups in which a group is searched, before all of them are.
	searchDepth = 16
)

// scan lists backups.
func (m *Manager) scan(ctx context.Context, repository string, q *metav1.ScanWork) (*metav1.WorkResult, error) {
	ctx, cancel := context.WithTimeout(ctx, scanMax)
	defer cancel()
	return m.o.Jobs.Ask(ctx, repository, &metav1.WorkSpec{Work: &metav1.WorkSpec_Scan{Scan: q}})
}

// poll lists the newest backup of each volume that follows a source, and starts the jobs that apply them.
func (m *Manager) poll(ctx context.Context, from source) {
	began := time.Now()
	var standbys []*standby
	var families []string
	m.w.RLock()
	for _, s := range m.records.standbys {
		if s.source == from && s.Promoting == "" {
			standbys, families = append(standbys, s), append(families, s.families()...)
		}
	}
	m.w.RUnlock()

	// The names are listed first, because noteChecked needs heads that are not older than that listing.
	m.listNames(ctx, from, standbys)
	heads := map[string]*metav1.VolumeBackup{}
	var warnings []string
	var failure error
	for some := range slices.Chunk(families, scanFamilies) {
		r, err := m.scan(ctx, from.Repository, &metav1.ScanWork{Cluster: from.Cluster, Families: some, Newest: 1})
		failure = err
		if err != nil {
			break
		}
		for _, b := range r.GetBackups() {
			heads[b.GetRef().GetFamily()] = b
		}
		warnings = append(warnings, r.GetWarnings()...)
	}

	for _, s := range standbys {
		if failure != nil {
			m.noteUnlocked(s.ID, func(st *status) {
				st.pollError = "cannot check for new backups: " + failure.Error()
				st.nameError = ""
				st.settled = ""
			})
		} else {
			m.check(ctx, s, heads, warnings)
			m.noteChecked(s, heads, began)
		}
	}

	// If Poll has removed the entry meanwhile, the next poll is due immediately.
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, ok := m.mu.polled[from]; ok {
		m.mu.polled[from] = time.Now()
	}
}

// noteChecked records the end of a poll that has listed heads, the newest backup of each family.
func (m *Manager) noteChecked(s *standby, heads map[string]*metav1.VolumeBackup, began time.Time) {
	m.w.RLock()
	defer m.w.RUnlock()
	label := m.label(s)
	m.note(s.ID, func(st *status) {
		st.head = nil
		for _, b := range s.Members {
			if h := heads[b.Family]; h.GetRef().GetId() > st.head.GetRef().GetId() {
				st.head = h
			}
		}
		st.nameError = text(st.names.replaced(s, label, heads))
		st.checked = began
		if st.names.listed.IsZero() { // Poll was called meanwhile
			st.checkedBefore(began)
		}
	})
}

// checkedBefore makes the last check sort before t. The caller of Poll compares milliseconds, and must not take an earlier
// check for the one that it has asked for.
func (st *status) checkedBefore(t time.Time) {
	if st.checked.UnixMilli() >= t.UnixMilli() {
		st.checked = t.Add(-time.Millisecond)
	}
}

// Poll makes all standbys check for new backups, and for newer volumes with their names, as soon as possible.
func (m *Manager) Poll() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, st := range m.mu.status {
		st.names.listed = time.Time{}
		st.checkedBefore(time.Now())
	}
	clear(m.mu.polled)
	m.wake()
}

// check starts a job if a standby has not applied the newest backup of its group. heads has the newest backup of each family.
func (m *Manager) check(ctx context.Context, s *standby, heads map[string]*metav1.VolumeBackup, warnings []string) {
	var own []*metav1.VolumeBackup
	key := ""
	for _, b := range s.Members {
		if h := heads[b.Family]; h != nil {
			own = append(own, h)
			key = key + h.GetRef().GetId() + " "
		}
		if i := slices.IndexFunc(warnings, func(w string) bool { return strings.Contains(w, b.Family) }); i >= 0 {
			defer m.noteUnlocked(s.ID, func(st *status) {
				st.pollError = cmp.Or(st.pollError, warnings[i])
				st.settled = ""
			})
		}
	}

	// The search is skipped if the last one had the same input and found nothing.
	m.w.RLock()
	q := m.wanted(s)
	skip := s.Job != 0 || s.adopting() || m.records.standbys[s.ID] != s
	key += fmt.Sprint(q.again, slices.Sorted(maps.Keys(q.failed)))
	m.note(s.ID, func(st *status) {
		if skip {
			st.pollError = ""
		}
		skip = skip || st.settled == key
	})
	m.w.RUnlock()

	newest := q.newest(own)
	defer m.noteUnlocked(s.ID, func(st *status) { st.newest = newest })
	if skip {
		return
	}

	group, pending, err := m.search(ctx, s.source, q, own)
	switch {
	case err != nil:
	case group != nil:
		newest = max(newest, group[0].GetRef().GetId())
		var skipped error
		skipped, err = m.startApply(ctx, s, group)
		m.noteUnlocked(s.ID, func(st *status) { st.joinError = text(skipped) })
	default:
		why := m.stalled(s, own)
		m.noteUnlocked(s.ID, func(st *status) {
			st.pollError = text(why)
			if !pending {
				st.settled = key
			}
		})
		return
	}
	m.noteUnlocked(s.ID, func(st *status) { st.pollError = text(err) })
}

// query describes the backup that a standby needs next.
type query struct {
	families []string
	// after is the last backup from the same cluster that has been applied, if any. again accepts that one too.
	after applied
	again bool
	// failed has the backups that are not tried now.
	failed map[string]bool
	// tried is the backup of the standby's job, if any.
	tried string
}

// wanted returns the query of a standby. The caller holds the lock.
func (m *Manager) wanted(s *standby) query {
	q := query{families: s.families(), failed: map[string]bool{}}
	if j := m.o.Jobs.Job(s.Job); j != nil {
		q.tried = j.Backup
	}

	for _, b := range s.Members {
		if b.Applied.Backup.Cluster == s.Cluster && b.Applied.Backup.ID > q.after.Backup.ID {
			q.after = b.Applied
		}
	}

	// The last backup is applied again if a member lacks it, or a salvage may have changed its snapshot.
	for _, b := range s.Members {
		v := m.volumes.Get(b.Volume)
		intact := v != nil && m.snapshot(v.ID, b.Applied.Cut) != nil && v.Salvage.Number == b.Applied.Salvage
		q.again = q.again || !intact || b.Applied.Backup.ID != q.after.Backup.ID
	}

	m.note(s.ID, func(st *status) {
		for id, at := range st.failed {
			if time.Now().Before(at) {
				q.failed[id] = true
			}
		}
	})
	return q
}

// newer reports whether a backup comes after the one that has been applied.
func (q *query) newer(b *metav1.VolumeBackup) bool {
	id := b.GetRef().GetId()
	return id > q.after.Backup.ID || (q.again && id == q.after.Backup.ID)
}

// wants reports whether a backup is newer, and is of all families. A backup of an old snapshot is not wanted, because
// it would take the standby back in time.
func (q *query) wants(b *metav1.VolumeBackup) bool {
	backInTime := (b.GetSequence() != 0 || !b.GetScheduled()) && q.after.compare(b) < 0
	lacks := func(family string) bool { return !includes(b, family) }
	return q.newer(b) && !backInTime && !slices.ContainsFunc(q.families, lacks)
}

// includes reports whether the group of a backup has a family.
func includes(b *metav1.VolumeBackup, family string) bool {
	return slices.ContainsFunc(b.GetGroup(), func(g *metav1.GroupMember) bool { return g.GetFamily() == family })
}

// newest returns the id of the newest backup of the group that is known: a wanted one of heads, or that of the job.
func (q *query) newest(heads []*metav1.VolumeBackup) string {
	id := max(q.after.Backup.ID, q.tried)
	for _, h := range heads {
		if q.wants(h) {
			id = max(id, h.GetRef().GetId())
		}
	}
	return id
}

// candidates returns the wanted backups that all families have, the one with the newest data first. certain is false if a
// backup with a lower id than all of them may have newer data.
func (q *query) candidates(all []*metav1.VolumeBackup) (out [][]*metav1.VolumeBackup, certain bool) {
	byID := map[string][]*metav1.VolumeBackup{}
	for _, b := range all {
		byID[b.GetRef().GetId()] = append(byID[b.GetRef().GetId()], b)
	}
	for _, id := range slices.Backward(slices.Sorted(maps.Keys(byID))) {
		b := byID[id][0]
		lacking := slices.ContainsFunc(q.families, func(f string) bool { return backupOf(byID[id], f) == nil })
		if !lacking && q.wants(b) && !q.failed[id] {
			out = append(out, byID[id])
		}
	}

	// Ids give the order of the data, except for backups of earlier snapshots. Those are compared up to the first other one.
	n := slices.IndexFunc(out, func(g []*metav1.VolumeBackup) bool { return backups.AgeOf(g[0]).InOrder() }) + 1
	slices.SortStableFunc(out[:cmp.Or(n, len(out))], func(a, b []*metav1.VolumeBackup) int {
		return backuporder.Compare(backups.AgeOf(b[0]), backups.AgeOf(a[0]))
	})
	return out, n > 0
}

// search returns all volumes of the newest complete backup that q wants, or nil. heads are the newest backups of q's
// families. pending means that a backup may become complete without a change of heads.
func (m *Manager) search(ctx context.Context, from source, q query, heads []*metav1.VolumeBackup) (group []*metav1.VolumeBackup, pending bool, err error) {
	found := heads
	tried := map[string]bool{}

	// Each round lists more backups of each family: the heads, then searchDepth, then all.
	for _, depth := range []uint32{1, searchDepth, 0} {
		if depth != 1 {
			r, err := m.scan(ctx, from.Repository, &metav1.ScanWork{Cluster: from.Cluster, Families: q.families, Newest: depth})
			if err != nil {
				return nil, false, err
			}
			found = r.GetBackups()
		}

		candidates, certain := q.candidates(found)
		exhausted := depth == 0 || q.exhausted(found, int(depth))
		if !certain && !exhausted {
			continue
		}

		for _, some := range candidates {
			id := some[0].GetRef().GetId()
			if tried[id] {
				continue
			}
			if group, err = m.wholeGroup(ctx, from, some); group != nil || err != nil {
				return group, false, err
			}
			tried[id] = true
		}
		if exhausted {
			break
		}
	}
	return nil, len(tried) > 0, nil
}

// exhausted reports whether a scan of the newest backups, at most depth of each family, has listed all that q may want.
func (q *query) exhausted(found []*metav1.VolumeBackup, depth int) bool {
	counts := map[string]int{}
	for _, b := range found {
		if q.newer(b) {
			counts[b.GetRef().GetFamily()]++
		}
	}
	return len(counts) < len(q.families) || slices.Max(slices.Collect(maps.Values(counts))) < depth
}

// wholeGroup returns all volumes of a backup, given some of them. It returns nil if the backup is not complete.
func (m *Manager) wholeGroup(ctx context.Context, from source, some []*metav1.VolumeBackup) ([]*metav1.VolumeBackup, error) {
	var missing []string
	for _, g := range some[0].GetGroup() {
		if backupOf(some, g.GetFamily()) == nil {
			missing = append(missing, g.GetFamily())
		}
	}
	if len(missing) == 0 {
		return some, nil
	}
	r, err := m.scan(ctx, from.Repository, &metav1.ScanWork{Cluster: from.Cluster, Families: missing, Id: some[0].GetRef().GetId()})
	if err != nil || len(r.GetBackups()) < len(missing) {
		return nil, err
	}
	return slices.Concat(some, r.GetBackups()), nil
}

// stalled returns an error if the newest backups of a standby's volumes show that it will get no more.
func (m *Manager) stalled(s *standby, heads []*metav1.VolumeBackup) error {
	for _, b := range s.Members {
		h := backupOf(heads, b.Family)
		if h == nil {
			return apierr.New(apierr.NotFound, "repository %q no longer has a backup of volume %q by cluster %s", s.Repository, b.Name, s.Cluster)
		}
		for _, other := range s.Members {
			if !includes(h, other.Family) && h.GetScheduled() && h.GetRef().GetId() > b.Applied.Backup.ID {
				return apierr.New(apierr.Precondition, "the schedule of volume %q no longer includes volume %q. To follow its new group, run %s",
					h.GetVolume(), other.Name, createCommand(s.source, groupNames(h)))
			}
		}
	}
	return separate(s, heads)
}

// separate returns an error if all volumes of a standby have newer data in backups that it ignores, because they were made
// one by one. Otherwise a planned switchover would lose the last writes.
func separate(s *standby, heads []*metav1.VolumeBackup) error {
	var names []string
	for _, b := range s.Members {
		h := backupOf(heads, b.Family)
		whole := !slices.ContainsFunc(s.Members, func(other member) bool { return !includes(h, other.Family) })
		if whole || h.GetRef().GetId() <= b.Applied.Backup.ID || b.Applied.compare(h) <= 0 {
			return nil
		}
		names = append(names, h.GetVolume())
	}
	slices.Sort(names)
	return apierr.New(apierr.Precondition, "the newest backups of the volumes were made separately, and cannot be applied: "+
		"back them up together in the other cluster (ashlar backup create %s)", strings.Join(names, ","))
}

// backupOf returns the first backup of a family, or nil.
func backupOf(all []*metav1.VolumeBackup, family string) *metav1.VolumeBackup {
	if i := slices.IndexFunc(all, func(b *metav1.VolumeBackup) bool { return b.GetRef().GetFamily() == family }); i >= 0 {
		return all[i]
	}
	return nil
}

func groupNames(b *metav1.VolumeBackup) (names []string) {
	for _, g := range b.GetGroup() {
		names = append(names, g.GetVolume())
	}
	return names
}

// createCommand names the cluster, because others may have backups of the volumes by the time it is run.
func createCommand(from source, volumes []string) string {
	return fmt.Sprintf("ashlar standby create --repository %s --volumes %s --cluster %s",
		from.Repository, strings.Join(slices.Sorted(slices.Values(volumes)), ","), from.Cluster)
}
