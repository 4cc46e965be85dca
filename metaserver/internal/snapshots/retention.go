package snapshots

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

// Retention decides which of a schedule's snapshots to keep. It is pure.
//
// A rule counts periods that have a snapshot, and ignores the current time. A clock jump, or weeks without a snapshot,
// therefore delete nothing by themselves.

// retainedMax bounds the sum of all rules. It leaves headroom for manual snapshots.
const retainedMax = 200

// retentionUnits are the suffixes of the rules, in order: snapshots, hours, days, weeks, months.
var retentionUnits = [...]string{"", "h", "d", "w", "mo"}

// Retention holds, for each unit, the number of most recent periods whose newest snapshot is kept.
type Retention [len(retentionUnits)]int

// parseRetention parses rules such as "10,24h,7d,4w,12mo".
func parseRetention(text string) (Retention, error) {
	var k Retention
	sum := 0
	for rule := range strings.SplitSeq(text, ",") {
		rule = strings.ToLower(strings.TrimSpace(rule))
		unit := strings.TrimLeft(rule, "0123456789")
		n, err := strconv.ParseUint(strings.TrimSuffix(rule, unit), 10, 31)
		i := slices.Index(retentionUnits[:], unit)
		switch {
		case err != nil || n == 0 || i < 0:
			return k, apierr.New(apierr.Invalid, "%q is not a retention rule: specify a number of snapshots (10), hours (24h), days (7d), "+
				"weeks (4w) or months (12mo), or several separated by commas", rule)
		case k[i] != 0:
			return k, apierr.New(apierr.Invalid, "%q has two rules with the same unit: specify only one", text)
		}
		k[i], sum = int(n), sum+int(n)
	}
	if sum > retainedMax {
		return k, apierr.New(apierr.Exhausted, "%q keeps up to %d snapshots, but the limit per schedule is %d: keep days or weeks instead", text, sum, retainedMax)
	}
	return k, nil
}

// String formats the rules in the syntax of the --keep flag.
func (k Retention) String() string {
	var rules []string
	for i, n := range k {
		if n > 0 {
			rules = append(rules, strconv.Itoa(n)+retentionUnits[i])
		}
	}
	return strings.Join(rules, ",")
}

// span returns roughly how far back the rules keep snapshots that are taken at the given interval.
func (k Retention) span(every time.Duration) (most time.Duration) {
	const day = 24 * time.Hour
	for u, length := range [len(retentionUnits)]time.Duration{0, time.Hour, day, 7 * day, 31 * day} {
		most = max(most, time.Duration(k[u])*max(length, every))
	}
	return most
}

// periodsOf returns the number of the period of each unit for the snapshot with index i, taken at t.
func periodsOf(i int, t time.Time) [len(retentionUnits)]int64 {
	_, offset := t.Zone()
	day := (t.Unix() + int64(offset)) / (24 * 3600)
	return [...]int64{int64(i), t.Unix() / 3600, day, (day + 3) / 7, int64(t.Year())*12 + int64(t.Month())}
}

// retained reports which snapshots to keep. taken holds their times, in the order in which they were taken. The last
// one is always kept. Days, weeks and months are those of the times' location, and weeks start on Monday. uncounted is as
// Schedule.uncounted. A period that the clock has repeated is kept each time, because it has really passed each time.
func (k Retention) retained(taken []time.Time, uncounted func(unit int, t time.Time) bool) []bool {
	stay := make([]bool, len(taken))
	var seen [len(retentionUnits)]map[int64]bool
	var later [len(retentionUnits)]int64
	left := k
	for i, t := range slices.Backward(taken) {
		periods := periodsOf(i, t)
		for u, p := range periods {
			if seen[u] == nil {
				seen[u] = map[int64]bool{}
			}
			if left[u] > 0 && (!seen[u][p] || p != later[u]) {
				if seen[u][p] || !uncounted(u, t) {
					left[u]--
				}
				seen[u][p], stay[i] = true, true
			}
		}
		later = periods
		stay[i] = stay[i] || i == len(taken)-1
	}
	return stay
}
