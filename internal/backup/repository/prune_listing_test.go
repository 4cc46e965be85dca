package repository

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
)

// incompleteListing is a bucket in which some listings of a directory are empty. They are counted from 1.
type incompleteListing struct {
	bucket.Bucket
	dir   string
	empty func(n int64) bool
	calls atomic.Int64
}

func (b *incompleteListing) ListAfter(ctx context.Context, dir, after string, f func(bucket.Object) error) error {
	if dir == b.dir && b.empty(b.calls.Add(1)) {
		return nil
	}
	return b.Bucket.ListAfter(ctx, dir, after, f)
}

func TestPruneWithOneIncompleteListing(t *testing.T) {
	for _, cluster := range []string{clusterA, clusterB} {
		start := newSite(t)
		v, refs := start.chain(1)
		child := start.run(start.spec(cluster, v, refs[0])).Ref
		for i, reached := int64(1), true; reached; i++ {
			s := start.clone()
			b := &incompleteListing{Bucket: s.mem, dir: child.dir() + "backup/", empty: func(n int64) bool { return n == i }}
			must(s.through(b).Prune(t.Context(), s.pruneSpec(clusterA, refs[0]), nil))
			s.checkAll(child)
			reached = b.calls.Load() >= i
		}
	}
}

// The listings never show the backups, which the caller or an earlier prune record names.
func TestPruneWithStaleListings(t *testing.T) {
	for _, witness := range []string{"caller", clusterA, clusterB} {
		s := newSite(t)
		v, refs := s.chain(1)
		cluster := strings.Replace(witness, "caller", clusterA, 1)
		child := s.run(s.spec(cluster, v, refs[0])).Ref
		spec := s.pruneSpec(clusterA, refs[0])
		if witness == "caller" {
			spec.Keep = []string{child.ID}
		} else {
			s.prune(cluster)
		}
		b := &incompleteListing{Bucket: s.mem, dir: child.dir() + "backup/", empty: func(int64) bool { return true }}
		if result := must(s.through(b).Prune(t.Context(), spec, nil)); len(result.Warnings) > 0 {
			t.Error(result.Warnings)
		}
		s.checkAll(child)
	}
}

func TestPruneKeepsBackupWithoutManifest(t *testing.T) {
	s := newSite(t)
	stalled := s.pruneSpec(clusterA)
	_, refs := s.chain(2)
	name := s.alone(refs[1].manifestName())
	manifest := s.mem.Object(name)
	s.mem.SetObject(name, nil)
	spec := s.pruneSpec(clusterA, refs[0])
	spec.Keep = []string{refs[1].ID}
	for _, spec := range []PruneSpec{spec, stalled} {
		if result := must(s.Prune(t.Context(), spec, nil)); len(result.Warnings) != 1 || !strings.Contains(result.Warnings[0], name) {
			t.Fatalf("warnings %q", result.Warnings)
		}
	}
	s.mem.SetObject(name, manifest)
	s.checkAll(refs[1])

	s.mem.SetObject(name, nil)
	spec.Delete = []string{refs[1].ID}
	must(s.Prune(t.Context(), spec, nil))
	s.checkTidy(clusterA)
}

func TestPruneKeepsForeignBackupWithoutManifest(t *testing.T) {
	s := newSite(t)
	v, refs := s.chain(1)
	child := s.run(s.spec(clusterB, v, refs[0])).Ref
	s.prune(clusterB)
	manifest := s.mem.Object(child.manifestName())
	s.mem.SetObject(child.manifestName(), nil)
	s.prune(clusterA, refs[0])
	s.mem.SetObject(child.manifestName(), manifest)
	s.checkAll(child)
}

// These are the steps that docs/reference/operations.md gives for a cluster that no longer exists.
func TestRemovalOfDestroyedCluster(t *testing.T) {
	s := newSite(t)
	remove := func(part string) {
		for _, name := range s.names(part) {
			s.mem.SetObject(name, nil)
		}
	}
	v, refs := s.chain(1)
	old := s.run(s.spec(clusterB, v, refs[0])).Ref
	s.prune(clusterB)
	must(s.PlanBackup(t.Context(), s.spec(clusterB, v, refs[0]))) // leaves a pin
	v.fill(s.rng, 2*extentSize, blockSize, noise)
	last := s.run(s.spec(clusterB, v, Ref{})).Ref
	heir := s.backup(v, last).Ref

	remove(old.dir() + "backup/")
	remove(old.dir() + "state/")
	s.prune(clusterA, refs[0])
	s.checkAll(heir)
	s.checkTidy(clusterA)

	full := s.backup(v, Ref{}).Ref
	s.prune(clusterA, heir)
	remove(clusterB + "/")
	s.checkAll(full, s.backup(v, full).Ref)
}

func TestPruneDeletesInBatches(t *testing.T) {
	if testing.Short() {
		t.Skip("deletes many objects")
	}
	s := newSite(t)
	_, refs := s.chain(2)
	for n := range deletionsMax + 10 {
		s.mem.SetObject(objectName{refs[0], kindPack, fmt.Sprintf("%032x-0", n)}.String(), []byte{1})
	}
	s.prune(clusterA)
	s.checkAll(refs...)
	s.checkTidy(clusterA)
}

func TestScanReportsLastID(t *testing.T) {
	s := newSite(t)
	_, refs := s.chain(1)
	spec := s.pruneSpec(clusterA, refs[0])
	spec.Before = "20990101-000000-000000"
	must(s.Prune(t.Context(), spec, nil))
	if found := must(s.Scan(t.Context(), ScanSpec{Newest: 1})); found.LastIDs[clusterA] != spec.Before {
		t.Errorf("last ids %v", found.LastIDs)
	}
}

// A schedule does not list the packs of a large volume for each backup, but still repairs what is missing.
func TestScheduleChecksLargeVolumePeriodically(t *testing.T) {
	s := newSite(t)
	v := newVolume((checkAlwaysMax + 1) * SliceSize)
	for offset := int64(0); offset < v.size; offset += SliceSize {
		v.fill(s.rng, offset, blockSize, noise)
	}
	parent := s.backup(v, Ref{})
	var listed atomic.Bool
	s.refuse(func(c buckettest.Call) bool {
		if c.Op == buckettest.List && slices.ContainsFunc([]string{"/data/", "/index/"}, func(dir string) bool { return strings.HasSuffix(c.Name, dir) }) {
			listed.Store(true)
		}
		return false
	}, nil)
	s.mem.SetObject(s.names("/data/")[0], nil)
	for _, pause := range []time.Duration{time.Minute, checkPeriod} {
		spec := s.spec(clusterA, v, parent.Ref)
		spec.Backup.Taken = parent.Taken.Add(pause)
		spec.Backup.Scheduled = true
		parent = s.run(spec)
		if listed.Load() != (pause == checkPeriod) {
			t.Errorf("after %v, listed is %v", pause, listed.Load())
		}
	}
	s.checkRestores(parent.Ref)
}

// Metadata that was restored knows neither the backup that has lost its manifest, nor the deletion of another one.
func TestPruneKeepsForgottenBackupWithoutManifest(t *testing.T) {
	s := newSite(t)
	v, refs := s.chain(2)
	s.prune(clusterA, refs[0])
	unrecorded := s.backup(v, refs[1]).Ref
	manifest := s.mem.Object(refs[1].manifestName())
	s.mem.SetObject(s.alone(refs[1].manifestName()), nil)
	s.mem.SetObject(s.alone(unrecorded.manifestName()), nil)
	unreadable := s.backup(v, Ref{}).Ref
	s.mem.SetUnreadable(s.alone(unreadable.manifestName()), 0)

	lost := must(s.FindLost(t.Context(), clusterA, []string{family}, []Ref{refs[0], unrecorded}))
	slices.SortFunc(lost, func(a, b Ref) int { return strings.Compare(a.ID, b.ID) })
	if !slices.Equal(lost, []Ref{refs[1], unrecorded, unreadable}) {
		t.Errorf("lost backups: %v", lost)
	}

	s.mem.ClearUnreadable()
	s.prune(clusterA)
	s.mem.SetObject(refs[1].manifestName(), manifest)
	s.checkAll(refs[1])
}
