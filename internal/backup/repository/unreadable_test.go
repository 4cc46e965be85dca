package repository

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
)

// An object is unreadable during a verification, a scrub and a backup, and then readable again.
func TestUnreadableObjectIsRevised(t *testing.T) {
	for _, kind := range []string{"/data/", "/index/", "/backup/"} {
		s := newSite(t)
		v, refs := s.chain(1)
		name := s.alone(s.names(kind)[0])
		before := s.mem.Clone()
		s.mem.SetUnreadable(name, 0)
		s.mem.SetUnreadable(name, headerSize+1)

		s.expect(s.verify(VerifySpec{Backup: refs[0], Data: true, Cluster: clusterA}), ErrDamaged, name, "keep failing")
		if found := s.scrub(refs, nil); len(found) != 1 {
			t.Errorf("%s: the scrub finds %v", name, found)
		}
		next := s.backup(v, refs[0])
		s.checkRestores(next.Ref)
		reports := s.names("/damaged/")
		s.prune(clusterA)
		if after := s.names("/damaged/"); !slices.Equal(after, reports) {
			t.Errorf("%s: the reports %q have become %q", name, reports, after)
		}
		for _, name := range before.Names() {
			if !slices.Equal(s.mem.Object(name), before.Object(name)) {
				t.Errorf("%s was deleted or changed", name)
			}
		}

		s.mem.ClearUnreadable()
		s.check(s.verify(VerifySpec{Backup: refs[0], Data: true}))
		if found := s.scrub(refs, nil); len(found) > 0 {
			t.Errorf("%s: the scrub still finds %v", name, found)
		}
		s.checkAll(refs[0], next.Ref)
	}
}

func TestFailingStorageIsNoDamage(t *testing.T) {
	always := func(buckettest.Call, time.Duration) bool { return true }
	var others atomic.Int64
	for name, c := range map[string]struct {
		// fails decides about each Get from the first one of a pack.
		fails func(c buckettest.Call, since time.Duration) bool
		want  error
	}{
		"one pack for 9 s":   {func(c buckettest.Call, since time.Duration) bool { return isPackCall(c) && since < 9*time.Second }, nil},
		"everything for 9 s": {func(_ buckettest.Call, since time.Duration) bool { return since < 9*time.Second }, nil},
		"everything":         {always, bucket.ErrUnreadable},
		"most reads":         {func(c buckettest.Call, _ time.Duration) bool { return isPackCall(c) || others.Add(1)%3 != 1 }, bucket.ErrUnreadable},
		"an outage that ends between two reads": {
			func(c buckettest.Call, since time.Duration) bool { return isPackCall(c) || since < 10*time.Second }, bucket.ErrUnreadable,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSite(t)
				s.pool = NewPool(MemoryDefault)
				v, refs := s.chain(1)
				var began atomic.Pointer[time.Time]
				s.refuse(func(call buckettest.Call) bool {
					if isPackCall(call) {
						began.CompareAndSwap(nil, new(time.Now()))
					}
					return call.Op == buckettest.Get && began.Load() != nil && c.fails(call, time.Since(*began.Load()))
				}, bucket.ErrUnreadable)

				var lost Loss
				got := newVolume(v.size)
				err := runRestore(t.Context(), s.Repository, RestoreSpec{Backup: refs[0], To: got, Size: got.size, Cluster: clusterA, Lost: &lost})
				if !errors.Is(err, c.want) || errors.Is(err, ErrDamaged) || lost.Bytes > 0 || len(s.names("/damaged/")) > 0 {
					t.Fatalf("error %v, loss %v, reports %q", err, lost, s.names("/damaged/"))
				}
				if err == nil {
					s.check(got.diff(v))
				}
			})
		})
	}
}

// An index was unreadable, and has recovered. One failed read must not turn its slice into zeroes.
func TestEarlierVerdictZeroesNothing(t *testing.T) {
	s := newSite(t)
	v, refs := s.chain(1)
	name := s.alone(s.originals("/index/")[0])
	var failures atomic.Int64
	s.refuse(func(c buckettest.Call) bool { return c.Name == name && failures.Add(-1) >= 0 }, bucket.ErrUnreadable)

	for reader, read := range map[string]func(lost *Loss) error{
		"restore": func(lost *Loss) error {
			return runRestore(t.Context(), s.Repository, RestoreSpec{Backup: refs[0], To: newVolume(v.size), Size: v.size, Lost: lost})
		},
		"extraction": func(lost *Loss) error {
			_, err := s.read(ReadSpec{Backup: refs[0], Lost: func(l Loss) error {
				lost.Add(l)
				return nil
			}})
			return err
		},
	} {
		s.dropCache()
		failures.Store(1000)
		s.expect(s.verify(VerifySpec{Backup: refs[0]}), ErrDamaged)

		failures.Store(1)
		var lost Loss
		s.check(read(&lost))
		if lost.Bytes > 0 {
			t.Errorf("the %s has lost %d bytes", reader, lost.Bytes)
		}
	}
}

func isPackCall(c buckettest.Call) bool { return strings.Contains(c.Name, "/data/") }

// The disk is dead, but the small objects are in a cache.
func TestCachedObjectsProveNothing(t *testing.T) {
	s := newSite(t)
	v := newVolume(32 * mib)
	v.fill(s.rng, 0, (controlTriesMax+2)*mib, noise)
	ref := s.backup(v, Ref{}).Ref
	s.refuse(func(c buckettest.Call) bool { return c.Op == buckettest.Get && isPackCall(c) }, bucket.ErrUnreadable)
	_, err := s.read(ReadSpec{Backup: ref, Lost: func(Loss) error { return nil }})
	s.expect(err, bucket.ErrUnreadable, "other objects fail too")
}

func TestPruneKeepsWhatUnreadableObjectsMightName(t *testing.T) {
	for _, cluster := range []string{clusterA, clusterB} {
		for _, kind := range []string{"/backup/", "/index/"} {
			s := newSite(t)
			v, refs := s.chain(1)
			v.fill(s.rng, 0, blockSize, noise)
			b := s.run(s.spec(cluster, v, refs[0]))
			name := s.alone(s.names(kind + b.ID)[0])
			s.mem.SetUnreadable(name, 0)
			s.dropCache()
			if result := s.prune(clusterA, refs[0]); len(result.Warnings) != 1 || !strings.Contains(result.Warnings[0], name) {
				t.Fatalf("%s: warnings %q", name, result.Warnings)
			}
			s.prune(clusterA)
			s.mem.ClearUnreadable()
			s.checkAll(b.Ref)
		}
	}
}

func TestPruneKeepsUnreadableRecord(t *testing.T) {
	s := newSite(t)
	v, refs := s.chain(2)
	s.prune(clusterA, refs[0])
	name := s.names("/pruned/")[0]
	s.mem.SetUnreadable(name, 0)
	s.dropCache()
	if last := must(s.Scan(t.Context(), ScanSpec{})).LastIDs[clusterA]; last != s.nextID() {
		t.Errorf("the last id is %q", last)
	}
	next := s.backup(v, refs[1]).Ref
	if result := s.prune(clusterA); len(result.Warnings) != 1 || s.mem.Object(name) == nil {
		t.Errorf("warnings %q, records %q", result.Warnings, s.names("/pruned/"))
	}
	s.checkAll(refs[1], next)

	s.mem.ClearUnreadable()
	s.prune(clusterA)
	s.checkTidy(clusterA)
}

// A failed read of a tombstone says neither that the backup is deleted nor that it is damaged.
func TestUnreadableTombstone(t *testing.T) {
	s := newSite(t)
	_, refs := s.chain(1)
	s.refuse(func(c buckettest.Call) bool { return c.Name == tombstoneName(refs[0]) }, bucket.ErrUnreadable)
	s.expect(s.verify(VerifySpec{Backup: refs[0]}), bucket.ErrUnreadable)
}

func TestUnreadableManifestDoesNotFailRunningBackup(t *testing.T) {
	s := newSite(t)
	v, refs := s.chain(1)
	spec := s.spec(clusterA, v, refs[0])
	plan := must(s.PlanBackup(t.Context(), spec))
	for _, ref := range []Ref{refs[0], spec.Backup.Ref} {
		s.dropCache()
		s.mem.SetUnreadable(s.alone(ref.manifestName()), 0)
		_, err := s.FinishBackup(t.Context(), spec, plan.State, nil)
		if !errors.Is(err, bucket.ErrUnreadable) || errors.Is(err, ErrDamaged) {
			t.Errorf("%v: %v", ref, err)
		}
		s.mem.ClearUnreadable()
	}
	s.checkAll(must(s.FinishBackup(t.Context(), spec, plan.State, nil)).Ref)
}

func TestUnreadableConfig(t *testing.T) {
	s := newSite(t)
	_, refs := s.chain(2)
	s.mem.SetUnreadable(configName, 0)
	s.mem.SetUnreadable(refs[1].manifestName(), 0)
	_, err := s.open(Options{Key: testKey, Create: true})
	s.expect(err, ErrLostConfig, s.ID())
	s.expect(err, bucket.ErrUnreadable)
	s.Repository = must(s.open(Options{Key: testKey, WithoutConfig: true}))
	s.checkAll(refs[0])
}

// noReadRetries saves the time of the bucket's own retries.
type noReadRetries struct{ bucket.Bucket }

func (b noReadRetries) Get(ctx context.Context, dst []byte, name string, offset, length int64) ([]byte, error) {
	return b.Bucket.Get(bucket.WithoutReadRetries(ctx), dst, name, offset, length)
}

// MinIO ends the reply early when it finds a flipped bit.
func TestReplyThatEndsEarlyIsDamage(t *testing.T) {
	s := newSite(t)
	proxy := buckettest.StartProxy(t, buckettest.StartServer(t))
	s.Repository = must(Open(t.Context(), noReadRetries{must(bucket.Open(proxy.NewConfig()))}, Options{Key: testKey, Pool: s.pool, Create: true}))
	v, refs := s.chain(2)
	proxy.SetHook(func(r buckettest.Request) buckettest.Action {
		if r.Op == buckettest.Get && strings.Contains(r.Name, "/data/"+refs[0].ID) {
			return buckettest.Truncate
		}
		return buckettest.Pass
	})
	if lost := s.checkRescue(refs[1]); lost.Bytes != 2*blockSize {
		t.Errorf("lost %v", lost)
	}
	s.expect(s.verify(VerifySpec{Backup: refs[1], Data: true, Cluster: clusterA}), ErrDamaged, "before the reply was complete")
	s.checkRestores(s.backup(v, refs[1]).Ref)
}
