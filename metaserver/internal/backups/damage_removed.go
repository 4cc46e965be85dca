package backups

import (
	"cmp"
	"maps"

	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// The marks of damage outlast the removal of their repository, because only a read of all data could find it again. The first
// scan after the repository has returned, under any name, marks those backups. A scrub then checks them (invariant 8).

const (
	// markedFamiliesMax bounds the record of a removed repository. The marks of further families share the span of anyFamily.
	markedFamiliesMax = 2000
	anyFamily         = "*"
	// damagedBefore describes the damage of a mark that has returned.
	damagedBefore = "damage was found before the repository was removed and added again"
)

// removedMarks is the record of the marks in a repository that was removed. It is replaced, never modified.
type removedMarks struct {
	// Spans has the marked backups of each family, and those between them.
	Spans map[string]idSpan `json:"spans"`
}

// idSpan is a range of backup ids, including both ends. The zero value is empty.
type idSpan struct {
	First string `json:"first"`
	Last  string `json:"last"`
}

func (s idSpan) has(id string) bool { return s.First <= id && id <= s.Last }

func (s idSpan) with(id string) idSpan { return idSpan{min(cmp.Or(s.First, id), id), max(s.Last, id)} }

// keepMarks stores the marks of a repository that is being removed, with those that have not returned yet.
func (b *Backups) keepMarks(x *metastore.Tx, r *jobs.Repository) {
	l := b.list(r.Name)
	spans := map[string]idSpan{}
	maps.Copy(spans, b.mu.removedMarks[r.ID].Spans)
	for id := range l.damaged {
		for _, m := range l.backups[id].Members {
			family := m.Family
			if _, known := spans[family]; !known && len(spans) >= markedFamiliesMax {
				family = anyFamily
			}
			if m.Damage != "" && !m.lacksOnlyManifest() { // a scan finds a missing manifest by itself
				spans[family] = spans[family].with(id)
			}
		}
	}
	if len(spans) > 0 {
		x.Put(removedMarksTable, r.ID, removedMarks{spans})
		x.Apply(func() { b.mu.removedMarks[r.ID] = removedMarks{spans} })
	}
}

// restore marks the members of a backup that a scan has just found.
func (kept removedMarks) restore(r *backup) {
	for i := range r.Members {
		m := &r.Members[i]
		if m.Damage == "" && (kept.Spans[m.Family].has(r.ID) || kept.Spans[anyFamily].has(r.ID)) {
			r.mark(m.Family, damagedBefore)
		}
	}
}

// forgetMarks removes the record of a repository whose marks have returned.
func (b *Backups) forgetMarks(x *metastore.Tx, id string) {
	if _, ok := b.mu.removedMarks[id]; ok {
		x.Delete(removedMarksTable, id)
		x.Apply(func() { delete(b.mu.removedMarks, id) })
	}
}
