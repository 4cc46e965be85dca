package repository

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
)

// chain makes backups of which each overwrites the first extent, and keeps the second from the first backup.
func (s *site) chain(n int) (*volume, []Ref) {
	v := newVolume(4 * mib)
	refs := []Ref{{}}
	v.fill(s.rng, extentSize, 2*blockSize, noise)
	for i := range n {
		v.fill(s.rng, 0, blockSize, noise)
		refs = append(refs, s.backup(v, refs[i]).Ref)
	}
	return v, refs[1:]
}

func (s *site) startBackup(spec BackupSpec) *attempt {
	return s.start(func(ctx context.Context, r *Repository) error {
		_, err := runBackup(ctx, r, spec, nil)
		return err
	})
}

func (s *site) startPrune(cluster string, refs ...Ref) *attempt {
	spec := s.pruneSpec(cluster, refs...)
	return s.start(func(ctx context.Context, r *Repository) error {
		_, err := r.Prune(ctx, spec, nil)
		return err
	})
}

// stride is the step between the calls at which a test stalls or fails a step.
func stride() int {
	if testing.Short() {
		return 7
	}
	return 1
}

func TestCrashAtEveryCall(t *testing.T) {
	start := newSite(t)
	v, refs := start.chain(2)
	v.fill(start.rng, 2*extentSize, blockSize, text)
	for _, fault := range faults {
		for n, reached := 1, true; reached; n += stride() {
			s := start.clone()
			stop := s.failFrom(n, fault)
			b, err := runBackup(t.Context(), s.Repository, s.spec(clusterA, v, refs[1]), nil)
			if err == nil {
				_, err = s.Prune(t.Context(), s.pruneSpec(clusterA, refs...), nil)
			}
			reached = stop()
			if err != nil {
				s.expect(err, errInjected)
			}
			s.checkAll()
			// The job is forgotten, and what it wrote may arrive after a prune.
			s.prune(clusterA, refs...)
			s.mem.LandLate()
			s.checkAll(slices.DeleteFunc([]Ref{b.Ref}, func(ref Ref) bool { return ref == Ref{} })...)
			s.prune(clusterA)
			s.checkTidy(clusterA)
		}
	}
}

// A backup and the deletion of its parent overlap in every way that stalls each of them once.
func TestBackupBesidePruneOfItsParent(t *testing.T) {
	for _, cluster := range []string{clusterA, clusterB} {
		start := newSite(t)
		v, refs := start.chain(1)
		v.fill(start.rng, 0, blockSize, noise)
		for _, pruneFirst := range []bool{true, false} {
			for i, firstEnded := 0, false; !firstEnded; i += stride() {
				for j, secondEnded := 0, false; !secondEnded; j += 3*stride() - 2 {
					s := start.clone()
					first := s.startPrune(clusterA, refs[0])
					spec := s.spec(cluster, v, refs[0])
					second := s.startBackup(spec)
					if !pruneFirst {
						first, second = second, first
					}
					firstEnded = first.advance(i)
					secondEnded = second.advance(j)
					s.check(first.finish())
					s.check(second.finish())
					s.checkAll(spec.Backup.Ref)
					s.prune(clusterA)
					s.checkTidy(clusterA)
				}
			}
		}
	}
}

// While a prune of A stalls, B replaces the backup that refers to A's objects by another that does.
func TestPruneBesideAnotherCluster(t *testing.T) {
	start := newSite(t)
	v, refs := start.chain(1)
	first := start.run(start.spec(clusterB, v, refs[0]))
	for i, ended := 0, false; !ended; i++ {
		s := start.clone()
		prune := s.startPrune(clusterA, refs[0])
		ended = prune.advance(i)
		second := s.run(s.spec(clusterB, v, first.Ref))
		s.prune(clusterB, first.Ref)
		s.check(prune.finish())
		s.checkAll(second.Ref)
	}
}

// stalledListing is a bucket in which one listing misses both an object that is created meanwhile and one that is deleted.
type stalledListing struct {
	bucket.Bucket
	dir       string
	meanwhile func()
}

func (b *stalledListing) ListAfter(ctx context.Context, dir, after string, f func(bucket.Object) error) error {
	if dir != b.dir || b.meanwhile == nil {
		return b.Bucket.ListAfter(ctx, dir, after, f)
	}
	b.meanwhile()
	b.meanwhile = nil
	return nil
}

func TestPruneWithListingThatIsNotAtomic(t *testing.T) {
	s := newSite(t)
	v, refs := s.chain(1)
	foreign := s.run(s.spec(clusterB, v, refs[0])).Ref
	b := &stalledListing{s.mem, foreign.dir() + "backup/", func() {
		next := s.run(s.spec(clusterB, v, foreign)).Ref
		s.prune(clusterB, foreign)
		foreign = next
	}}
	must(s.through(b).Prune(t.Context(), s.pruneSpec(clusterA, refs[0]), nil))
	s.checkAll(foreign)
}

// The manifest of a forgotten job arrives while a prune stalls, and becomes the parent of a new backup.
func TestLateManifest(t *testing.T) {
	start := newSite(t)
	v, _ := start.chain(0)
	late := start.backup(v, Ref{})
	manifest := start.mem.Object(late.manifestName())
	start.mem.SetObject(late.manifestName(), nil)
	for i, ended := 0, false; !ended; i++ {
		s := start.clone()
		prune := s.startPrune(clusterA)
		ended = prune.advance(i)
		s.mem.SetObject(late.manifestName(), manifest)
		next := s.backup(v, late.Ref)
		s.check(prune.finish())
		s.checkAll(next.Ref)
		s.prune(clusterA)
		s.checkTidy(clusterA)
	}
}

func TestDeletedBackupStaysDeleted(t *testing.T) {
	s := newSite(t)
	v, refs := s.chain(1)
	spec := s.spec(clusterA, v, refs[0])
	plan := must(s.PlanBackup(t.Context(), spec))
	must(s.FinishBackup(t.Context(), spec, plan.State, nil))
	name := spec.Backup.manifestName()
	manifest := s.mem.Object(name)
	s.prune(clusterA, refs[0], spec.Backup.Ref)
	s.checkTidy(clusterA)

	_, err := s.FinishBackup(t.Context(), spec, plan.State, nil)
	s.expect(err, ErrGone)
	s.mem.SetObject(name, manifest)
	_, err = s.FinishBackup(t.Context(), spec, plan.State, nil)
	s.expect(err, ErrGone)
	_, err = s.PlanBackup(t.Context(), spec)
	s.expect(err, ErrGone, "clock")
	s.expect(s.verify(VerifySpec{Backup: spec.Backup.Ref}), ErrGone)
	if refs := s.existing(); len(refs) > 0 {
		t.Fatalf("%v exist", refs)
	}
}

func TestDeletionDuringRestore(t *testing.T) {
	s := newSite(t)
	v, refs := s.chain(1)
	spec := RestoreSpec{Backup: refs[0], To: newVolume(v.size), Size: v.size}
	must(s.PlanRestore(t.Context(), spec))
	s.prune(clusterA, refs[0])
	s.expect(s.RestoreSlice(t.Context(), spec, 0, nil), ErrGone)
	s.expect(s.VerifySlice(t.Context(), VerifySpec{Backup: refs[0]}, 0, nil), ErrGone)
}

func TestPruneKeepsWhatDamageMightName(t *testing.T) {
	for _, cluster := range []string{clusterA, clusterB} {
		for _, kind := range []string{"/backup/", "/index/"} {
			s := newSite(t)
			v, refs := s.chain(1)
			v.fill(s.rng, 0, blockSize, noise)
			b := s.run(s.spec(cluster, v, refs[0]))
			name := s.alone(s.originals(kind + b.ID)[0])
			intact := s.mem.Object(name)
			s.flip(name, headerSize)
			s.dropCache()
			if result := s.prune(clusterA, refs[0]); len(result.Warnings) != 1 || !strings.Contains(result.Warnings[0], name) {
				t.Fatalf("%s: warnings %q", name, result.Warnings)
			}
			s.mem.SetObject(name, intact)
			s.checkAll(b.Ref)

			s.flip(name, headerSize)
			s.prune(cluster, b.Ref)
			s.prune(clusterA)
			s.checkTidy(clusterA)
		}
	}
}

func TestPruneReplacesDamagedRecord(t *testing.T) {
	s := newSite(t)
	_, refs := s.chain(2)
	s.prune(clusterA, refs[0])
	s.flip(s.names("/pruned/")[0], -1)
	s.dropCache()
	s.checkAll(refs[1])
	s.prune(clusterA)
	s.checkTidy(clusterA)
}

func TestPruneLeavesUnknownAndLaterObjects(t *testing.T) {
	s := newSite(t)
	v, refs := s.chain(1)
	spec := s.pruneSpec(clusterA, refs[0])
	running := s.spec(clusterA, v, Ref{})
	plan := must(s.PlanBackup(t.Context(), running))
	result := must(s.BackupSlice(t.Context(), running, plan.State, 0, nil))
	for _, name := range []string{"data/" + refs[0].ID + "/notes.txt", "backup/README", "state/other/x", "index/y"} {
		s.mem.SetObject(refs[0].dir()+name, []byte("not ours"))
	}
	if got := must(s.Prune(t.Context(), spec, nil)); got.DeletedObjects != 5 || got.DeletedBytes == 0 {
		t.Fatalf("%+v, want a pack, and a manifest and an index with their copies", got)
	}
	s.checkAll(must(s.FinishBackup(t.Context(), running, plan.State, map[uint32][]byte{0: result})).Ref)
}

// TestPruneMeasuresLeftovers: what the remaining backups have uploaded and the leftovers add up to all packs and indexes.
func TestPruneMeasuresLeftovers(t *testing.T) {
	s := newSite(t)
	_, refs := s.chain(3)
	for i, ref := range refs {
		counted := *s.prune(clusterA, ref).LeftoverBytes
		if (counted == 0) != (i == len(refs)-1) {
			t.Errorf("%d bytes are left of %d backups", counted, i+1)
		}
		for _, b := range must(s.Scan(t.Context(), ScanSpec{})).Backups {
			counted += uint64(b.UploadedBytes)
		}
		var stored uint64
		for _, name := range slices.Concat(s.names("/data/"), s.names("/index/")) {
			stored += uint64(len(s.mem.Object(name)))
		}
		if counted != stored {
			t.Errorf("after %d deletions: %d bytes are counted, and %d stored", i+1, counted, stored)
		}
	}
}

func TestAppendOnly(t *testing.T) {
	s := newSite(t)
	s.refuse(func(c buckettest.Call) bool {
		return c.Op == buckettest.Delete || c.Op == buckettest.Put && s.mem.Object(c.Name) != nil
	}, bucket.ErrDenied)
	s.check(s.CheckWrite(t.Context(), clusterA))
	v, refs := s.chain(1)
	for i := range recordsMax + 2 {
		v.fill(s.rng, 0, blockSize, noise)
		refs = append(refs, s.backup(v, refs[i]).Ref)
		if result := s.prune(clusterA, refs[i]); result.DeletedObjects != 0 || result.Undeleted == 0 {
			t.Fatalf("%+v", result)
		}
	}
	if n := len(s.names("/pruned/")); n > recordsMax || len(s.checkAll()) != 1 {
		t.Fatalf("%d prune records, and the backups %v", n, s.existing())
	}
	if found := must(s.Scan(t.Context(), ScanSpec{Deleted: true})); len(found.Backups) != len(refs)-1 {
		t.Fatalf("%d deleted backups are listed", len(found.Backups))
	}
	_, err := s.read(ReadSpec{Backup: refs[1]})
	s.expect(err, ErrGone)
	s.check(must(s.read(ReadSpec{Backup: refs[1], Deleted: true})).diff(s.content[refs[1]]))

	s.mem.SetHook(nil)
	s.check(s.CheckWrite(t.Context(), clusterA))
	s.prune(clusterA)
	s.checkTidy(clusterA)
}

func TestPruneFreesFullBucket(t *testing.T) {
	s := newSite(t)
	_, refs := s.chain(2)
	s.refuse(func(c buckettest.Call) bool { return c.Size > 0 }, bucket.ErrFull)
	s.prune(clusterA, refs[1])
	if names := s.names(refs[1].ID); len(names) != 1 || names[0] != tombstoneName(refs[1]) {
		t.Fatalf("%q remain", names)
	}
	s.checkAll(refs[0])
}

// A schedule's scan and prune make a few calls, however many backups it keeps.
func TestCostOfSchedule(t *testing.T) {
	s := newSite(t)
	kept := 300
	if testing.Short() {
		kept = 20
	}
	v, refs := s.chain(kept)
	s.dropCache()
	s.mem.ResetCounters()
	s.prune(clusterA, refs[0])
	if c := s.mem.Counters(); c.Gets > kept+2 {
		t.Errorf("a prune without a cache: %+v", c)
	}
	v.fill(s.rng, 0, blockSize, noise)
	s.backup(v, refs[kept-1])
	s.mem.ResetCounters()
	s.prune(clusterA, refs[1])
	if c := s.mem.Counters(); c.Calls() > 33 {
		t.Errorf("prune: %+v", c)
	}
	s.mem.ResetCounters()
	found := must(s.Scan(t.Context(), ScanSpec{Cluster: clusterA, Families: []string{family}}))
	if c := s.mem.Counters(); c.Calls() != 3 || len(found.Backups) != kept-1 {
		t.Errorf("a scan of %d backups: %+v", len(found.Backups), c)
	}
}
