package backuporder

import (
	"testing"
	"time"
)

func day(n int) time.Time { return time.Date(2026, 2, n, 0, 0, 0, 0, time.UTC) }

func TestID(t *testing.T) {
	if at, suffix, ok := ParseID("20260203-000000-00004f"); !ok || !at.Equal(day(3)) || suffix != 0x4f {
		t.Error(at, suffix, ok)
	}
	for _, id := range []string{"", "latest", "20260203-000000", "20260203-000000-4f", "20260203-000000-00004F", "20260231-000000-000000"} {
		if _, _, ok := ParseID(id); ok {
			t.Errorf("%q is accepted", id)
		}
	}
}

// The times say the opposite of the numbers.
func TestLatestByNumber(t *testing.T) {
	all := []Age{{ID: FormatID(day(1), 0), TakenUnixMs: day(28).UnixMilli()}}
	for i, c := range []struct {
		why        string
		sequence   uint64
		maybeOlder bool
		latest     int
	}{
		{"after a backup without a number", 10, false, 1},
		{"a new snapshot", 30, false, 2},
		{"an old snapshot", 20, true, 2},
		{"the latest snapshot again", 30, true, 4},
		{"a newer snapshot from before a metadata restore", 40, true, 5},
		{"all machines were reset", 15, false, 6},
		{"an old snapshot after that", 14, true, 6},
	} {
		a := Age{ID: FormatID(day(2+i), 0), Sequence: c.sequence, MaybeOlder: c.maybeOlder, TakenUnixMs: day(20 - i).UnixMilli()}
		all = append(all, a)
		if got := Latest(all, func(a Age) Age { return a }); got != all[c.latest] {
			t.Errorf("%s: the latest is %+v, want %+v", c.why, got, all[c.latest])
		}
	}
}

func TestLatestWithoutNumbers(t *testing.T) {
	var all []Age
	for _, c := range []struct {
		started, taken, latest int
		scheduled              bool
	}{
		{10, 28, 10, true}, // the clock was ahead
		{11, 11, 11, true},
		{12, 1, 11, false},
		{14, 13, 14, false},
		{15, 12, 14, false},
	} {
		all = append(all, Age{ID: FormatID(day(c.started), 0), Scheduled: c.scheduled, TakenUnixMs: day(c.taken).UnixMilli()})
		if got := Latest(all, func(a Age) Age { return a }).ID; got != FormatID(day(c.latest), 0) {
			t.Errorf("after the backup of day %d, the latest is %s, want that of day %d", c.started, got, c.latest)
		}
	}
}

func TestCheckOneCluster(t *testing.T) {
	all := []Backup{{Cluster: "aa", ID: "3", Volume: "db"}, {Cluster: "aa", ID: "1", Volume: "db"}}
	if err := CheckOneCluster(all, "db", "aa"); err != nil {
		t.Error(err)
	}
	all = append(all, Backup{Cluster: "bb", ID: "2", Volume: "renamed", OriginCluster: "aa", OriginID: "1"})
	const want = `several clusters have backups of db, and each may have writes that the others lack. Choose one with --cluster ID:
  aa (this cluster): last backup db@3, the original volume
  bb: last backup renamed@2, continued from backup 1 of cluster aa`
	if err := CheckOneCluster(all, "db", "aa"); err == nil || err.Error() != want {
		t.Error(err)
	}
}
