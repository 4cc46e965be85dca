package adminapi

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// ParseIDs parses a list such as "1,2". An empty text is an empty list.
func ParseIDs(text string) (ids []uint64, err error) {
	for _, word := range strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' }) {
		id, err := strconv.ParseUint(word, 10, 64)
		if err != nil || id == 0 {
			return nil, fmt.Errorf("%q is not an ID: expected numbers such as 1,2, see ashlar chunkserver list", word)
		}
		ids = append(ids, id)
	}
	return ids, nil
}

// JoinIDs formats ids as "1,2".
func JoinIDs(ids []uint64) string {
	words := make([]string, len(ids))
	for i, id := range ids {
		words[i] = strconv.FormatUint(id, 10)
	}
	return strings.Join(words, ",")
}

// SalvageConfirmation is what an administrator types to apply a plan.
func SalvageConfirmation(p *metav1.SalvagePlan) string {
	return strings.TrimSpace("salvage " + JoinIDs(p.GetLost()))
}

// WithoutSurvivor returns the copysets that a plan creates again without their data.
func WithoutSurvivor(p *metav1.SalvagePlan) (ids []uint64) {
	for _, c := range p.GetCopysets() {
		if c.GetWithoutSurvivor() {
			ids = append(ids, c.GetId())
		}
	}
	return ids
}

// SalvageRow describes the copysets of a plan that have the same survivors.
type SalvageRow struct {
	// From is the chunkserver from which the copysets continue, and Others are those of the other survivors.
	From, Others string
	// Contact says when those on From last heard from a leader, at the earliest.
	Contact  string
	Copysets int
	// Waits is why the first of the copysets that has to wait does so, or empty.
	Waits string

	oldest *metav1.Survivor
}

// SalvageRows groups the copysets of a plan for display.
func SalvageRows(p *metav1.SalvagePlan) (rows []*SalvageRow) {
	groups := map[[2]string]*SalvageRow{}
	for _, c := range p.GetCopysets() {
		var best *metav1.Survivor
		var others []uint64
		from := "not chosen yet"
		if all := c.GetSurvivors(); len(all) > 0 {
			best = all[0]
			from = fmt.Sprint("chunkserver ", all[0].GetChunkserver())
			for _, s := range all[1:] {
				others = append(others, s.GetChunkserver())
			}
		} else if c.GetWithoutSurvivor() {
			from = "no survivor"
		}
		slices.Sort(others)
		key := [2]string{from, format.OrDash(JoinIDs(others))}
		if groups[key] == nil {
			groups[key] = &SalvageRow{From: key[0], Others: key[1], oldest: best}
			rows = append(rows, groups[key])
		}
		r := groups[key]
		r.Copysets++
		if best.GetLeaderlessMs() > r.oldest.GetLeaderlessMs() {
			r.oldest = best
		}
		r.Contact = lastContact(r.oldest)
		r.Waits = cmp.Or(r.Waits, c.GetWaits())
	}
	return rows
}

func lastContact(s *metav1.Survivor) string {
	ago := format.Duration(time.Duration(s.GetLeaderlessMs())*time.Millisecond) + " ago"
	switch {
	case s == nil:
		return "-"
	case s.GetLeaderlessLonger():
		return "before its start, " + ago
	case s.GetLeaderlessMs() == 0:
		return "was the leader"
	}
	return ago
}
