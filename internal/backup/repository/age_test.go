package repository

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/backuporder"
	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
)

const minutesPerDay = 24 * 60

// cost is what S3 would be asked for.
type cost struct{ requests, keys int }

// agedBucket lists the objects that a deleted backup has left for each minute before start, in addition to those of a
// real bucket. It lists in order and in pages, as S3 does.
type agedBucket struct {
	*buckettest.Memory
	start   time.Time
	minutes int

	mu sync.Mutex
	// extra has the listed keys, and the requests for pages after the first.
	extra cost
}

// oldName returns the object in dir of the ith old backup, or "" if there is none.
func (b *agedBucket) oldName(dir string, i int) string {
	id := backuporder.FormatID(b.start.Add(time.Duration(i-b.minutes)*time.Minute), 0)
	switch strings.TrimPrefix(dir, familyDir(clusterA, family)) {
	case "backup/", "state/deleted/":
		return dir + id
	case "state/pin/":
		return dir + id + "." + clusterA + "." + id
	case "index/":
		return dir + id + "/" + strings.Repeat("0", 2*tokenSize)
	case "data/":
		return dir + id + "/" + strings.Repeat("0", 2*tokenSize) + "-0"
	}
	return ""
}

func (b *agedBucket) List(ctx context.Context, dir string, recursive bool, f func(bucket.Object) error) error {
	if dir == familyDir(clusterA, family)+"state/" {
		return errors.New("this listing has all pins and tombstones")
	}
	return b.list(ctx, dir, "", recursive, f)
}

func (b *agedBucket) ListAfter(ctx context.Context, dir, after string, f func(bucket.Object) error) error {
	return b.list(ctx, dir, after, false, f)
}

func (b *agedBucket) list(ctx context.Context, dir, after string, recursive bool, f func(bucket.Object) error) error {
	var recent []bucket.Object
	err := b.Memory.List(ctx, dir, recursive, func(o bucket.Object) error {
		if o.Name > dir+after {
			recent = append(recent, o)
		}
		return nil
	})
	if err != nil {
		return err
	}
	slices.Reverse(recent)
	first := sort.Search(b.minutes, func(i int) bool { return b.oldName(dir, i) > dir+after })
	old := b.minutes - first
	for i := range old + len(recent) {
		if i%pageKeys == 0 {
			b.mu.Lock()
			b.extra.requests += min(i, 1)
			b.extra.keys += min(pageKeys, old+len(recent)-i)
			b.mu.Unlock()
		}
		if i < old {
			err = f(bucket.Object{Name: b.oldName(dir, first+i), Size: 1})
		} else {
			err = f(recent[i-old])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (b *agedBucket) measure(step func()) cost {
	b.ResetCounters()
	b.extra = cost{}
	step()
	return cost{b.Counters().Calls() + b.extra.requests, b.extra.keys}
}

// agedSite has append-only credentials, and a schedule that has made a backup every minute.
type agedSite struct {
	*site
	aged   *agedBucket
	volume *volume
	refs   []Ref
}

// newAgedSite returns a site whose last 30 backups are real. The first of them was made at start.
func newAgedSite(t *testing.T, start time.Time, days int) *agedSite {
	s := &agedSite{site: newSite(t), volume: newVolume(4 * mib)}
	s.aged = &agedBucket{Memory: s.mem, start: start}
	s.Repository = s.through(s.aged)
	s.refuse(func(c buckettest.Call) bool { return c.Op == buckettest.Delete }, bucket.ErrDenied)
	s.volume.fill(s.rng, extentSize, blockSize, noise)
	for i := range 30 {
		s.backUp(true)
		if i >= 30-recordsMax {
			s.pruneOld(false, s.refs[i-20].ID)
		}
	}
	s.aged.minutes = days * minutesPerDay
	return s
}

func (s *agedSite) id() string {
	return backuporder.FormatID(s.aged.start.Add(time.Duration(len(s.refs))*time.Minute), 0)
}

func (s *agedSite) backUp(scheduled bool) Ref {
	s.volume.fill(s.rng, 0, blockSize, noise)
	var parent Ref
	if len(s.refs) > 0 {
		parent = s.refs[len(s.refs)-1]
	}
	spec := s.spec(clusterA, s.volume, parent)
	content := s.content[spec.Backup.Ref]
	spec.Backup.ID = s.id()
	spec.Backup.Scheduled = scheduled
	s.content[spec.Backup.Ref] = content
	s.refs = append(s.refs, s.run(spec).Ref)
	return spec.Backup.Ref
}

func (s *agedSite) pruneOld(tombstonesOnly bool, ids ...string) PruneResult {
	return must(s.Prune(s.t.Context(), PruneSpec{Cluster: clusterA, Family: family, Before: s.id(), Delete: ids, TombstonesOnly: tombstonesOnly}, nil))
}

func (s *agedSite) poll(spec ScanSpec) {
	s.t.Helper()
	spec.Cluster = clusterA
	spec.Families = []string{family}
	found := must(s.Scan(s.t.Context(), spec)).Backups
	if len(found) != max(spec.Newest, 1) || found[len(found)-1].Ref != s.refs[len(s.refs)-1] {
		s.t.Fatalf("%+v finds %v", spec, found)
	}
}

func TestCostDoesNotDependOnAge(t *testing.T) {
	start := time.Now().Add(-30 * time.Minute)
	young := newAgedSite(t, start, 1)
	old := newAgedSite(t, start, 365)
	for _, c := range []struct {
		name string
		step func(s *agedSite)
		most cost
	}{
		{"scheduled backup", func(s *agedSite) { s.backUp(true) }, cost{25, 2040}},
		{"manual backup", func(s *agedSite) { s.backUp(false) }, cost{31, 3050}},
		{"first poll of a worker", func(s *agedSite) { s.poll(ScanSpec{Newest: 1}) }, cost{5, 1150}},
		{"poll", func(s *agedSite) { s.poll(ScanSpec{Newest: 1}) }, cost{3, 10}},
		{"search for a group", func(s *agedSite) { s.poll(ScanSpec{Newest: 16}) }, cost{20, 1150}},
		{"scan for an id", func(s *agedSite) { s.poll(ScanSpec{ID: s.refs[len(s.refs)-1].ID}) }, cost{4, 8}},
		{"prune that marks", func(s *agedSite) { s.pruneOld(true, s.refs[10].ID) }, cost{1, 0}},
		{"prune that collects", func(s *agedSite) { s.pruneOld(false, s.refs[11].ID) }, cost{11, 8}},
	} {
		day := young.aged.measure(func() { c.step(young) })
		year := old.aged.measure(func() { c.step(old) })
		t.Logf("%s: %+v after a day, %+v after a year", c.name, day, year)
		if max(day.requests, year.requests) > c.most.requests || max(day.keys, year.keys) > c.most.keys {
			t.Errorf("%s may cost %+v", c.name, c.most)
		}
	}
	old.checkRestores(old.refs[len(old.refs)-1])
}

// A standby's worker starts long after the last backup.
func TestFirstPollOfStoppedSchedule(t *testing.T) {
	s := newAgedSite(t, time.Now().AddDate(0, -3, 0), 365)
	got := s.aged.measure(func() { s.poll(ScanSpec{Newest: 1}) })
	if got.requests > 20 || got.keys > 15*pageKeys {
		t.Errorf("%+v", got)
	}
}

// descending is a bucket whose listings are not in the order of S3.
type descending struct{ bucket.Bucket }

func (b descending) ListAfter(ctx context.Context, dir, after string, f func(bucket.Object) error) error {
	var all []bucket.Object
	err := b.Bucket.ListAfter(ctx, dir, after, func(o bucket.Object) error {
		all = append(all, o)
		return nil
	})
	for _, o := range slices.Backward(all) {
		if err == nil {
			err = f(o)
		}
	}
	return err
}

// The first part of the listing ends with each of several backups, of which some are deleted.
func TestCompleteScanInParts(t *testing.T) {
	s := newAgedSite(t, time.Now(), 0)
	want := s.existing()
	for _, minutes := range []int{partKeys - 2, partKeys - 3, partKeys - 11, 2*partKeys + 1} {
		s.aged.minutes = minutes
		if got := s.existing(); !slices.Equal(got, want) {
			t.Errorf("%d old backups: got %v, want %v", minutes, got, want)
		}
	}
	s.Repository = s.through(descending{s.aged})
	if got := s.existing(); !slices.Equal(got, want) {
		t.Errorf("without an order: got %v, want %v", got, want)
	}
}

func TestBackupRepairsOldRepository(t *testing.T) {
	for name, damage := range map[string]func(s *agedSite, pack, index objectName){
		"missing pack":   func(s *agedSite, pack, _ objectName) { s.mem.SetObject(pack.String(), nil) },
		"truncated pack": func(s *agedSite, pack, _ objectName) { s.mem.SetObject(pack.String(), []byte{1}) },
		"missing index":  func(s *agedSite, _, index objectName) { s.mem.SetObject(index.String(), nil) },
		"reported pack": func(s *agedSite, pack, _ objectName) {
			s.flip(pack.String(), -1)
			s.mem.SetObject(damageReportName(clusterA, pack), []byte{})
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newAgedSite(t, time.Now(), 365)
			pack, _ := parseObjectName(s.names("/data/")[0])
			index, _ := parseObjectName(s.names("/index/" + s.refs[len(s.refs)-1].ID)[0])
			damage(s, pack, index)
			s.dropCache()
			s.checkRestores(s.backUp(name == "reported pack"))
		})
	}
}

// Whatever an earlier scan has cached, and whatever the clocks were, a scan for the newest backups finds the same ones as a
// complete scan.
func TestScanOfNewestBackups(t *testing.T) {
	steps := 40
	if testing.Short() {
		steps = 8
	}
	for _, offset := range []time.Duration{0, -100 * 24 * time.Hour, 100 * 24 * time.Hour} {
		s := newSite(t)
		at := time.Now().Add(offset - 19*time.Hour)
		var existing []Ref
		add := func(deleted bool) {
			at = at.Add(time.Minute)
			ref := Ref{clusterA, family, backuporder.FormatID(at, 0)}
			if deleted {
				s.mem.SetObject(ref.manifestName(), []byte{})
				s.mem.SetObject(tombstoneName(ref), []byte{})
				return
			}
			s.mem.SetObject(ref.manifestName(), s.sealObject(ref.manifestName(), mustJSON(manifest{Backup: Backup{Ref: ref, Size: mib}})))
			existing = append(existing, ref)
		}
		for i := range pageKeys + 100 {
			add(i%300 != 0)
		}
		for range steps {
			switch n := s.rng.IntN(6); {
			case n < 2 || len(existing) == 0:
				add(n == 0)
			case n == 2:
				s.dropCache()
			default:
				last := existing[len(existing)-1]
				existing = existing[:len(existing)-1]
				if n == 3 {
					s.mem.SetObject(tombstoneName(last), []byte{})
				} else {
					s.mem.SetObject(last.manifestName(), [][]byte{nil, {1}}[n%2])
				}
			}
			newest := 1 + s.rng.IntN(2)
			var got []Ref
			for _, b := range must(s.Scan(t.Context(), ScanSpec{Cluster: clusterA, Families: []string{family}, Newest: newest})).Backups {
				got = append(got, b.Ref)
			}
			if want := existing[max(len(existing)-newest, 0):]; !slices.Equal(got, want) {
				t.Fatalf("offset %v: got %v, want %v", offset, got, want)
			}
		}
	}
}

func TestMarkThenCollect(t *testing.T) {
	s := newSite(t)
	_, refs := s.chain(3)
	spec := s.pruneSpec(clusterA, refs[0])
	spec.TombstonesOnly = true
	must(s.Prune(t.Context(), spec, nil))
	if existing := s.checkAll(); !slices.Equal(existing, refs[1:]) || s.mem.Object(refs[0].manifestName()) == nil {
		t.Fatalf("%v exist", existing)
	}

	// The bucket is so full that not even a tombstone fits, until the first backup is gone.
	s.refuse(func(c buckettest.Call) bool {
		return (c.Op == buckettest.Put || c.Op == buckettest.Create) && s.mem.Object(refs[0].manifestName()) != nil
	}, bucket.ErrFull)
	spec.Delete = []string{refs[1].ID}
	must(s.Prune(t.Context(), spec, nil))
	if existing := s.checkAll(); !slices.Equal(existing, refs[2:]) {
		t.Fatalf("%v exist", existing)
	}
	s.checkTidy(clusterA)
}

// Storage that locks recent objects refuses to delete prune records, but may allow to delete older data.
func TestPruneWithLockedRecords(t *testing.T) {
	s := newSite(t)
	_, refs := s.chain(2)
	s.refuse(func(c buckettest.Call) bool { return c.Op == buckettest.Delete && strings.Contains(c.Name, "/pruned/") }, bucket.ErrDenied)
	for range recordsMax {
		s.prune(clusterA)
	}
	if result := s.prune(clusterA, refs[1]); result.DeletedObjects != 5 {
		t.Errorf("%+v, want a pack, and a manifest and an index with their copies", result)
	}
}

// A prune stalls after each of its calls, while its cluster goes on with backups.
func TestBackupsBesideCollection(t *testing.T) {
	start := newSite(t)
	v, refs := start.chain(3)
	for i, ended := 0, false; !ended; i++ {
		s := start.clone()
		prune := s.startPrune(clusterA, refs[0], refs[1])
		ended = prune.advance(i)
		v.fill(s.rng, 2*extentSize, blockSize, noise)
		first := s.backup(v, refs[2])
		spec := s.spec(clusterA, v, first.Ref)
		second := s.startBackup(spec)
		second.advance(i)
		s.check(prune.finish())
		s.check(second.finish())
		s.checkAll(refs[2], first.Ref, spec.Backup.Ref)
		if first.Parent != refs[2] {
			t.Fatalf("after %d calls of the prune, the backup has the parent %v", i, first.Parent)
		}
	}
}

func TestLargeObjects(t *testing.T) {
	s := newSite(t)
	for _, size := range []int{0, headSize - 200, headSize - 70, headSize, 3 * mib} {
		content := random(size)
		name := fmt.Sprint("a/", size)
		s.check(s.putObject(t.Context(), name, content))
		if got := must(s.getObject(t.Context(), name, 3*mib)); !slices.Equal(got, content) {
			t.Errorf("an object of %d bytes differs", size)
		}
	}
	padding := make([]byte, 4*mib)
	for name, object := range map[string][]byte{
		"zeroes":     padding,
		"header":     append(s.appendHeader(nil, random(saltSize)), padding...),
		"other name": s.mem.Object(fmt.Sprint("a/", 3*mib)),
		"extended":   append(s.sealObject("b", []byte("content")), padding...),
	} {
		s.mem.SetObject("b", object)
		s.mem.ResetCounters()
		_, err := s.getObject(t.Context(), "b", manifestMax)
		s.expect(err, ErrDamaged)
		if c := s.mem.Counters(); c.BytesRead > headSize {
			t.Errorf("%s: %+v", name, c)
		}
	}

	// Without memory, a large object is not read, and a small one is.
	s.pool = NewPool(0)
	s.check(s.pool.objects.Acquire(t.Context(), objectMemory))
	must(s.getObject(t.Context(), "a/0", manifestMax))
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	_, err := s.getObject(ctx, fmt.Sprint("a/", 3*mib), manifestMax)
	s.expect(err, context.DeadlineExceeded)
}
