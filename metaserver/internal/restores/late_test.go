package restores

import (
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

func TestStandbyIsOverdue(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		a, b := following(t)
		for _, c := range []struct {
			name          string
			interval, age time.Duration
			overdue       bool
		}{
			{"recent", time.Hour, 0, false},
			{"by a clock that is a little ahead", time.Minute, -5 * time.Minute, false},
			{"by a clock that is far ahead", time.Minute, -time.Hour, true},
			{"old", time.Minute, time.Hour, true},
			{"as old, at a longer interval", time.Hour, time.Hour, false},
			{"without an interval", 0, 1000 * time.Hour, false},
		} {
			a.bucket.setEdit(func(m *metav1.VolumeBackup) bool {
				m.Scheduled = true
				m.IntervalSeconds = uint32(c.interval.Seconds())
				m.TakenUnixMs -= c.age.Milliseconds()
				return true
			})
			id, _ := a.backup("db", "log")
			b.applied("db", id)
			b.polled()
			if s := b.standby("db"); s.GetOverdue() != c.overdue || s.GetIntervalSeconds() != uint32(c.interval.Seconds()) {
				t.Errorf("%s: %v", c.name, s)
			}
		}
	})
}

// check returns the standby of a volume after the check that "standby promote --wait" asks for.
func (s *site) check(volume string) *metav1.Standby {
	since := time.Now().UnixMilli()
	s.active().Poll()
	s.until("a check", func() bool { return s.standby(volume).GetCheckedUnixMs() >= since })
	return s.standby(volume)
}

// TestNameOfAnotherVolume: only a backup that is newer than that of the followed volume says who has the name.
func TestNameOfAnotherVolume(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		a, b := following(t)
		a.createVolume("other")
		a.bucket.setEdit(func(m *metav1.VolumeBackup) bool {
			m.Volume = "db"
			return true
		})
		newer, _ := a.backup("other")
		if got := b.check("db").GetError(); !strings.Contains(got, `a newer volume has the name "db"`) || !strings.Contains(got, newer) {
			t.Fatal(got)
		}
		b.failover()
		b.until("the error in the next term", func() bool { return strings.Contains(b.standby("db").GetError(), newer) })

		a.bucket.setEdit(nil)
		id, want := a.backup("db", "log")
		b.applied("db", id)
		if got := b.check("db").GetError(); got != "" {
			t.Error(got)
		}
		b.promoted(id, want, "db", "log")
	})
}

func TestWhenNamesAreListed(t *testing.T) {
	now := time.Now()
	for name, c := range map[string]struct {
		taken, listed time.Duration
		want          bool
	}{
		"backups arrive":             {time.Hour, 24 * time.Hour, false},
		"backups have stopped":       {2 * time.Hour, namesEvery, true},
		"they have just been listed": {2 * time.Hour, namesEvery - time.Second, false},
	} {
		st := &status{head: &metav1.VolumeBackup{IntervalSeconds: 3600, TakenUnixMs: now.Add(-c.taken).UnixMilli()}}
		st.names.listed = now.Add(-c.listed)
		if got := st.needsNames(now); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}
