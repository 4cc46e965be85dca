package repository

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

// racesMax is how often a reader starts again because a prune changed what it was reading.
const racesMax = 5

var errRaced = errors.New("another prune keeps changing the repository")

// pruneRecord says that every backup below Before is deleted, except those in Keep. It replaces tombstones, which would
// otherwise have to stay forever, because a manifest can arrive at any later time.
type pruneRecord struct {
	Before string   `json:"before"`
	Keep   []string `json:"keep"` // sorted

	name string
}

func (p *pruneRecord) deletes(id string) bool {
	_, kept := slices.BinarySearch(p.Keep, id)
	return id < p.Before && !kept
}

// includes reports whether p deletes every backup that other deletes.
func (p *pruneRecord) includes(other *pruneRecord) bool {
	return p.Before >= other.Before && !slices.ContainsFunc(p.Keep, other.deletes)
}

func parsePruneRecord(name string, content []byte) (*pruneRecord, error) {
	p := &pruneRecord{name: name}
	if json.Unmarshal(content, p) != nil || !isID(p.Before) || !slices.IsSorted(p.Keep) {
		return nil, damaged(name, "it is not a valid prune record")
	}
	return p, nil
}

// pin protects the parent of a running backup.
type pin struct{ child, parent Ref }

func (p pin) name() string {
	return p.child.dir() + "state/pin/" + p.child.ID + "." + p.parent.Cluster + "." + p.parent.ID
}

func tombstoneName(ref Ref) string { return ref.dir() + "state/deleted/" + ref.ID }

// damageReportName returns the name under which a cluster records that a pack or index is damaged.
func damageReportName(cluster string, n objectName) string {
	return familyDir(cluster, n.Family) + "state/damaged/" + strings.Join([]string{n.Cluster, n.kind, n.ID, n.file}, ".")
}

// state says which backups of a family in one cluster are deleted.
type state struct {
	tombstones map[string]bool
	records    []*pruneRecord
	// badRecords have invalid content, and unreadableRecords may be readable again later. Both are ignored.
	badRecords, unreadableRecords []string
}

// equal reports whether two states have the same tombstones and records.
func (s *state) equal(other *state) bool {
	return maps.Equal(s.tombstones, other.tombstones) && slices.Equal(s.badRecords, other.badRecords) &&
		slices.EqualFunc(s.records, other.records, func(a, b *pruneRecord) bool { return a.name == b.name })
}

func (s *state) deleted(id string) bool { return s.tombstones[id] || s.recorded(id) }

// recorded reports whether a prune record says that the backup is deleted.
func (s *state) recorded(id string) bool {
	return slices.ContainsFunc(s.records, func(p *pruneRecord) bool { return p.deletes(id) })
}

// settled reports whether a backup cannot come to exist any more: it has a manifest already, or it is deleted.
func (s *state) settled(id string) bool {
	return s.tombstones[id] || slices.ContainsFunc(s.records, func(p *pruneRecord) bool { return id < p.Before })
}

// lastID returns the highest id that the tombstones and records mention, or "".
func (s *state) lastID() (last string) {
	for id := range s.tombstones {
		last = max(last, id)
	}
	for _, p := range s.records {
		last = max(last, p.Before)
	}
	for _, name := range s.unreadableRecords {
		before, _, _ := strings.Cut(path.Base(name), ".")
		last = max(last, before)
	}
	return last
}

// readState reads all tombstones. Where nothing can be deleted, their number grows with the age of the repository.
func (r *Repository) readState(ctx context.Context, cluster, family string) (*state, error) {
	return r.readStateBetween(ctx, cluster, family, "", afterAllIDs)
}

// readStateBetween returns a state that is valid for a range of ids. through is afterAllIDs unless the bucket lists in
// ascending order.
func (r *Repository) readStateBetween(ctx context.Context, cluster, family, from, through string) (*state, error) {
	tombstones := map[string]bool{}
	err := r.listIDs(ctx, familyDir(cluster, family)+"state/deleted/", from, func(id string, _ bucket.Object) error {
		if id > through {
			return errLongListing
		}
		tombstones[id] = true
		return nil
	})
	if err != nil && !errors.Is(err, errLongListing) {
		return nil, err
	}
	s, err := r.readRecords(ctx, cluster, family)
	if err != nil {
		return nil, err
	}
	s.tombstones = tombstones
	return s, nil
}

// readRecords returns a state without tombstones. The caller looks at the tombstones first, because one is removed only
// after a record has replaced it.
func (r *Repository) readRecords(ctx context.Context, cluster, family string) (*state, error) {
	for range racesMax {
		s, err := r.tryReadRecords(ctx, cluster, family)
		if !isMissing(err) {
			return s, err
		}
	}
	return nil, errRaced
}

func (r *Repository) tryReadRecords(ctx context.Context, cluster, family string) (*state, error) {
	dir := familyDir(cluster, family) + "state/pruned/"
	files, err := r.listNames(ctx, dir)
	if err != nil {
		return nil, err
	}
	slices.Sort(files)
	s := &state{}
	for _, file := range files {
		id, token, _ := strings.Cut(file, ".")
		if !isID(id) || !isHex(token) {
			continue
		}
		record, err := r.readPruneRecord(ctx, dir+file)
		switch {
		case err == nil:
			s.records = append(s.records, record)
		case isUnreadable(err):
			s.unreadableRecords = append(s.unreadableRecords, dir+file)
		case errors.Is(err, ErrDamaged) && !isMissing(err):
			s.badRecords = append(s.badRecords, dir+file)
		default:
			return nil, err
		}
	}
	return s, nil
}

// listPins calls f for the pins of a cluster's backups.
func (r *Repository) listPins(ctx context.Context, cluster, family string, f func(pin)) error {
	dir := familyDir(cluster, family) + "state/pin/"
	return r.bucket.List(ctx, dir, false, func(o bucket.Object) error {
		parts := strings.Split(o.Name[len(dir):], ".")
		if len(parts) == 3 && isID(parts[0]) && isHex(parts[1]) && isID(parts[2]) {
			f(pin{Ref{cluster, family, parts[0]}, Ref{parts[1], family, parts[2]}})
		}
		return nil
	})
}

// damageReport says that a pack or an index is damaged.
type damageReport struct {
	object  objectName
	written time.Time
}

// readDamageReports returns the reports that a cluster has written.
func (r *Repository) readDamageReports(ctx context.Context, cluster, family string) ([]damageReport, error) {
	var reports []damageReport
	dir := familyDir(cluster, family) + "state/damaged/"
	err := r.bucket.List(ctx, dir, false, func(o bucket.Object) error {
		parts := strings.Split(o.Name[len(dir):], ".")
		name, ok := parseObjectName(familyDir(parts[0], family) + strings.Join(parts[1:], "/"))
		if ok {
			reports = append(reports, damageReport{name, o.Modified})
		}
		return nil
	})
	return reports, err
}

func (r *Repository) readPruneRecord(ctx context.Context, name string) (*pruneRecord, error) {
	if record, ok := cached[*pruneRecord](r, name); ok {
		return record, nil
	}
	content, err := r.getObject(ctx, name, manifestMax)
	if err != nil {
		return nil, err
	}
	record, err := parsePruneRecord(name, content)
	if err == nil {
		r.remember(name, record, 2*len(content))
	}
	return record, err
}

// checkNotDeleted returns ErrGone for a deleted backup. It asks for the tombstone by name.
func (r *Repository) checkNotDeleted(ctx context.Context, ref Ref) error {
	if err := ref.check(); err != nil {
		return err
	}
	_, err := r.tryGet(ctx, nil, tombstoneName(ref), 0, 1)
	if err == nil {
		return gone(ref)
	}
	if !isMissing(err) {
		return err
	}
	s, err := r.readRecords(ctx, ref.Cluster, ref.Family)
	if err == nil && s.recorded(ref.ID) {
		return gone(ref)
	}
	return err
}
