package repository

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/backuporder"
	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
)

// TestPast: in a bucket that refuses deletions, the view of each time has the backups that existed then.
func TestPast(t *testing.T) {
	smallPool() // the other tests share it, so it must not be created in the bubble
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.pool = NewPool(MemoryDefault) // its channels must belong to this bubble
		s.refuse(func(c buckettest.Call) bool { return c.Op == buckettest.Delete }, bucket.ErrDenied)
		v := newVolume(mib)
		v.fill(s.rng, 0, mib, text)
		tick := func() time.Time {
			time.Sleep(time.Minute)
			defer time.Sleep(time.Minute)
			return time.Now()
		}
		backUp := func(delay time.Duration) Ref {
			spec := s.spec(clusterA, v, Ref{})
			spec.Backup.ID = backuporder.FormatID(time.Now(), 1)
			spec.Backup.Taken = time.Now().Add(delay)
			return s.run(spec).Ref
		}
		asOf := func(when time.Time) *site {
			view := *s
			view.Repository = s.through(must(NewPast(t.Context(), s.mem, when)))
			return &view
		}
		remove := func(ref Ref) {
			must(s.Prune(t.Context(), PruneSpec{Cluster: clusterA, Family: family, Delete: []string{ref.ID}, Before: backuporder.FormatID(time.Now(), 0)}, nil))
		}

		empty := tick()
		first := backUp(0)
		one := tick()
		second := backUp(90 * time.Second)
		notYetTaken := tick()
		both := tick()
		remove(first)
		expired := tick()
		theft := time.Now()
		remove(second)
		robbed := tick()
		for when, want := range map[time.Time][]Ref{
			empty: nil, one: {first}, notYetTaken: {first}, both: {first, second}, expired: {second}, theft: {second}, robbed: nil,
		} {
			if got := asOf(when).existing(); !slices.Equal(got, want) {
				t.Errorf("as of %v there are %v, want %v", when, got, want)
			}
		}
		if got := must(asOf(robbed).Deletions(t.Context(), clusterA)); len(got) != 1 || !got[0].Equal(theft) {
			t.Errorf("the deletions are at %v, want %v", got, theft)
		}

		past := asOf(expired)
		s.check(past.CheckObjects(t.Context(), second))
		s.expect(past.PutDocument(t.Context(), Document{Cluster: clusterA, Kind: "description", ID: second.ID}, 0), bucket.ErrDenied)
		s.mem.SetHook(nil)
		for _, name := range s.names("/data/") {
			s.check(s.mem.Delete(t.Context(), name))
		}
		s.expect(past.CheckObjects(t.Context(), second), ErrDamaged)
	})
}
