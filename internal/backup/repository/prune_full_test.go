package repository

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// overQuota is a bucket that refuses every upload while it holds more than its quota.
type overQuota struct {
	bucket.Bucket
	mem   *buckettest.Memory
	quota int
}

func (b overQuota) check() error {
	used := 0
	for _, name := range b.mem.Names() {
		used += len(b.mem.Object(name))
	}
	if used > b.quota {
		return bucket.ErrFull
	}
	return nil
}

func (b overQuota) Put(ctx context.Context, name string, data []byte) error {
	if err := b.check(); err != nil {
		return err
	}
	return b.Bucket.Put(ctx, name, data)
}

func (b overQuota) Create(ctx context.Context, name string, data []byte) error {
	if err := b.check(); err != nil {
		return err
	}
	return b.Bucket.Create(ctx, name, data)
}

// independent makes backups of 1 MiB that share no data.
func (s *site) independent(n int) (v *volume, refs []Ref) {
	v = newVolume(mib)
	var last Ref
	for range n {
		v.fill(s.rng, 0, v.size, noise)
		last = s.backup(v, last).Ref
		refs = append(refs, last)
	}
	return v, refs
}

func TestPruneOfBucketThatRefusesTombstones(t *testing.T) {
	s := newSite(t)
	_, refs := s.independent(3)
	full := s.through(overQuota{s.mem, s.mem, 3 * mib / 2})
	spec := s.pruneSpec(clusterA, refs[0])
	spec.Keep = []string{refs[1].ID, refs[2].ID}
	_, err := full.Prune(t.Context(), spec, nil)
	s.expect(err, bucket.ErrFull, "delete more backups")
	if names := s.names(refs[0].ID); len(names) > 0 {
		t.Fatalf("%q remain", names)
	}

	spec = s.pruneSpec(clusterA, refs[0], refs[1])
	spec.Keep = []string{refs[2].ID}
	must(full.Prune(t.Context(), spec, nil))
	s.checkAll(refs[2])
	s.checkTidy(clusterA)
}

func TestPruneOfFullBucketThatRefusesDeletions(t *testing.T) {
	s := newSite(t)
	_, refs := s.independent(2)
	s.refuse(func(c buckettest.Call) bool { return c.Op == buckettest.Delete }, bucket.ErrDenied)
	_, err := s.through(overQuota{s.mem, s.mem, mib}).Prune(t.Context(), s.pruneSpec(clusterA, refs[0]), nil)
	s.expect(err, bucket.ErrFull, "raise the quota", "refuses deletions")
	s.checkAll(refs...)
}

// The bucket refuses only the pruning cluster's uploads here, so that another one can pin the backup at any moment. The prune
// may stop at any call, and a later one finishes the deletion.
func TestBackupBesidePruneOfFullBucket(t *testing.T) {
	testenv.Slow(t)
	start := newSite(t)
	v := newVolume(SliceSize + extentSize)
	v.fill(start.rng, 0, 2*blockSize, noise)
	v.fill(start.rng, SliceSize, blockSize, noise)
	parent := start.backup(v, Ref{}).Ref
	v.fill(start.rng, 0, blockSize, noise)

	for calls, ended := 0, false; !ended; calls++ {
		for _, crash := range []bool{false, true} {
			s := start.clone()
			s.refuse(func(c buckettest.Call) bool {
				return strings.HasPrefix(c.Name, clusterA) && (c.Op == buckettest.Put || c.Op == buckettest.Create)
			}, bucket.ErrFull)
			prune := s.startPrune(clusterA, parent)
			ended = prune.advance(calls)
			spec := s.spec(clusterB, v, parent)
			plan := must(s.PlanBackup(t.Context(), spec))
			if crash {
				s.failFrom(1, faults[0])
			}
			if err := prune.finish(); !errors.Is(err, bucket.ErrFull) && !errors.Is(err, errInjected) {
				t.Fatalf("after %d calls: %v", calls, err)
			}
			s.mem.SetHook(nil)
			s.prune(clusterA, parent)

			results := map[uint32][]byte{}
			for _, slice := range plan.Slices {
				results[slice.Slice] = must(s.BackupSlice(t.Context(), spec, plan.State, slice.Slice, nil))
			}
			must(s.FinishBackup(t.Context(), spec, plan.State, results))
			s.checkAll(spec.Backup.Ref)
			s.prune(clusterB)
			s.prune(clusterA)
			s.checkTidy(clusterA)
		}
	}
}
