package repository

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
)

// uploaded runs a backup, checks it, and returns all bytes that it wrote.
func (s *site) uploaded(spec BackupSpec) int64 {
	s.t.Helper()
	s.mem.ResetCounters()
	b := s.run(spec)
	written := s.mem.Counters().BytesWritten
	manifests := len(s.mem.Object(b.manifestName())) + len(s.mem.Object(b.manifestName()+copySuffix))
	if want := written - int64(manifests); b.UploadedBytes != want {
		s.t.Errorf("the manifest says %d bytes were uploaded, not %d", b.UploadedBytes, want)
	}
	s.checkRestores(b.Ref)
	return written
}

func TestOnePercentChanged(t *testing.T) {
	if testing.Short() {
		t.Skip("needs 200 MiB of data")
	}
	s := newSite(t)
	s.pool = NewPool(MemoryDefault)
	v := newVolume(200 * mib)
	v.fill(s.rng, 0, v.size, noise)
	full := s.backup(v, Ref{})
	v.fill(s.rng, 17*mib+blockSize, mib, noise)
	v.fill(s.rng, 131*mib+7*blockSize, mib, noise)
	spec := s.spec(clusterA, v, full.Ref)
	if got := s.uploaded(spec); got > v.size*15/1000 || spec.Snapshot.(*volume).read > 3*mib {
		t.Errorf("uploaded %d and read %d bytes", got, spec.Snapshot.(*volume).read)
	}
	s.mem.ResetCounters()
	s.checkRestores(full.Ref)
	if c := s.mem.Counters(); c.Gets > 70 || c.BytesRead > v.size*101/100 {
		t.Errorf("a restore does not coalesce its reads: %+v", c)
	}
}

func TestCostDoesNotDependOnSize(t *testing.T) {
	var costs []buckettest.Counters
	for _, size := range []int64{10 * gib, 1024 * gib} {
		s := newSite(t)
		v := newVolume(size)
		v.fill(s.rng, 0, mib, noise)
		v.fill(s.rng, 9*gib, mib, noise)
		full := s.backup(v, Ref{})
		v.fill(s.rng, 0, blockSize, noise)
		s.backup(v, full.Ref)
		costs = append(costs, s.mem.Counters())
	}
	if costs[0].Calls() != costs[1].Calls() || costs[1].BytesWritten > costs[0].BytesWritten+kib {
		t.Errorf("10 GiB: %+v, 1 TiB: %+v", costs[0], costs[1])
	}
}

func TestBackupStaysSmall(t *testing.T) {
	if testing.Short() {
		t.Skip("slow with the race detector")
	}
	for name, change := range map[string]func(v *volume, spec func() *BackupSpec){
		"nothing":   func(*volume, func() *BackupSpec) {},
		"flatten":   func(v *volume, _ func() *BackupSpec) { v.flatten() },
		"no base":   func(_ *volume, spec func() *BackupSpec) { spec().Base = nil },
		"base gone": func(_ *volume, spec func() *BackupSpec) { spec().Base = &volume{size: 2*mib + 1024, gone: true} },
		"grow":      func(v *volume, _ func() *BackupSpec) { v.resize(20 * gib) },
		"shrink":    func(v *volume, _ func() *BackupSpec) { v.resize(mib + 512) },
		"cut block": func(v *volume, _ func() *BackupSpec) { v.resize(2*mib + 512) },
		"unmap":     func(v *volume, _ func() *BackupSpec) { v.unmap(0, extentSize) },
		"zeroes":    func(v *volume, _ func() *BackupSpec) { v.fill(nil, 0, extentSize, zeroes) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			v := newVolume(2*mib + 1024)
			v.fill(s.rng, 0, v.size, noise)
			full := s.backup(v, Ref{})
			var spec *BackupSpec
			next := func() *BackupSpec {
				if spec == nil {
					spec = new(s.spec(clusterA, v, full.Ref))
				}
				return spec
			}
			change(v, next)
			if got := s.uploaded(*next()); got > 8*kib {
				t.Errorf("uploaded %d bytes", got)
			}
		})
	}
}

func TestUnchangedSince(t *testing.T) {
	s := newSite(t)
	v, refs := s.chain(1)
	second := s.backup(v, refs[0])
	v.flatten()
	third := s.backup(v, second.Ref)
	v.resize(8 * mib)
	grown := s.backup(v, third.Ref)
	v.unmap(0, blockSize)
	got := []Ref{second.UnchangedSince, third.UnchangedSince, grown.UnchangedSince, s.backup(v, grown.Ref).UnchangedSince}
	if !slices.Equal(got, []Ref{refs[0], refs[0], {}, {}}) {
		t.Errorf("got %v", got)
	}
}

func TestSparsePackIsReplaced(t *testing.T) {
	s := newSite(t)
	v := newVolume(mib)
	v.fill(s.rng, 0, 2*extentSize, noise)
	v.unmap(extentSize+12*blockSize, mib)
	first := s.backup(v, Ref{})
	v.fill(s.rng, 0, extentSize, text)
	second := s.backup(v, first.Ref)
	s.prune(clusterA, first.Ref)
	if names := s.names(first.ID); len(names) > 0 {
		t.Errorf("%q remain for 12 of 76 blocks", names)
	}
	s.checkAll(second.Ref)
}

func TestDamagedParentDoesNotSpread(t *testing.T) {
	for name, damage := range map[string]func(s *site, parent Ref){
		"missing pack":       func(s *site, _ Ref) { s.mem.SetObject(s.names("/data/")[0], nil) },
		"truncated pack":     func(s *site, _ Ref) { s.mem.SetObject(s.names("/data/")[0], []byte("short")) },
		"missing index":      func(s *site, _ Ref) { s.mem.SetObject(s.names("/index/")[0], nil) },
		"damaged index":      func(s *site, _ Ref) { s.flip(s.names("/index/")[0], -1) },
		"damaged only index": func(s *site, _ Ref) { s.flip(s.alone(s.names("/index/")[0]), -1) },
		"damaged manifest":   func(s *site, parent Ref) { s.flip(s.alone(parent.manifestName()), -1) },
		"missing manifest":   func(s *site, parent Ref) { s.mem.SetObject(s.alone(parent.manifestName()), nil) },
		"damaged pack that a verification found": func(s *site, parent Ref) {
			name := s.names("/data/")[0]
			s.flip(name, s.dataEnd(name)-1)
			s.expect(s.verify(VerifySpec{Backup: parent, Data: true, Cluster: clusterA}), ErrDamaged, name)
		},
	} {
		for _, cluster := range []string{clusterA, clusterB} {
			t.Run(name+"/"+cluster[:1], func(t *testing.T) {
				s := newSite(t)
				v, refs := s.chain(1)
				parent := s.backup(v, refs[0]).Ref // which also fills the cache
				damage(s, parent)
				spec := s.spec(cluster, v, parent)
				if plan := must(s.PlanBackup(t.Context(), spec)); len(plan.Warnings) != 1 {
					t.Errorf("warnings: %q", plan.Warnings)
				}
				s.checkRestores(s.run(spec).Ref)
				s.prune(clusterA, refs[0], parent)
				s.checkTidy(clusterA)
			})
		}
	}
}

func TestBackupRefusesBadSnapshot(t *testing.T) {
	s := newSite(t)
	v, _ := s.chain(0)
	spec := s.spec(clusterA, v, Ref{})
	spec.Snapshot.(*volume).badCRC = true
	if _, err := runBackup(t.Context(), s.Repository, spec, nil); err == nil || !strings.Contains(err.Error(), "checksum") {
		t.Errorf("a wrong CRC: %v", err)
	}
	plan := must(s.PlanBackup(t.Context(), spec))
	_, err := s.FinishBackup(t.Context(), spec, plan.State, nil)
	s.expect(err, ErrInvalid, "1 slices were planned")
	v.blocks[3] = lostBlock
	_, err = s.PlanBackup(t.Context(), s.spec(clusterA, v, Ref{}))
	s.expect(err, volumeio.ErrLost, "12288")
	if names := s.mem.Names(); len(names) != 1 {
		t.Errorf("%q were written", names)
	}
}

func TestObjectsRevealNothing(t *testing.T) {
	s := newSite(t)
	v, _ := s.chain(0)
	spec := s.spec(clusterA, v, Ref{})
	plan := must(s.PlanBackup(t.Context(), spec))
	must(s.BackupSlice(t.Context(), spec, plan.State, 0, nil))
	s.run(spec)
	salts := map[string]bool{}
	for _, name := range s.names(clusterA) {
		object := s.mem.Object(name)
		salts[string(object[headerSize-saltSize:headerSize])] = true
		if strings.Contains(name, "payroll") || bytes.Contains(object, []byte("payroll")) || bytes.Contains(object, v.blocks[extentBlocks][:16]) {
			t.Errorf("%s has the volume's name or data", name)
		}
	}
	if len(salts) != 8 {
		t.Errorf("%d salts for two attempts and a manifest, with the copies: %q", len(salts), s.mem.Names())
	}
}

func TestProgress(t *testing.T) {
	s := newSite(t)
	v := newVolume(8 * gib)
	v.fill(s.rng, SliceSize-mib, 2*mib, text)
	spec := s.spec(clusterA, v, Ref{})
	if plan := must(s.PlanBackup(t.Context(), spec)); !slices.Equal(plan.Slices, []PlannedSlice{{0, mib}, {1, mib}}) {
		t.Errorf("plan %v", plan.Slices)
	}
	var p Progress
	b := must(runBackup(t.Context(), s.Repository, spec, &p))
	if p.Done.Load() != 2*mib || b.DataBytes != 2*mib || p.Transferred.Load() != b.UploadedBytes || b.UploadedBytes > mib/8 {
		t.Errorf("done %d, transferred %d, %+v", p.Done.Load(), p.Transferred.Load(), b)
	}
}

func TestCompressible(t *testing.T) {
	rng := rand.NewChaCha8([32]byte{})
	for _, size := range []int{blockSize, 5 * blockSize, extentSize} {
		data := make([]byte, size)
		for range 20 {
			must(rng.Read(data))
			if compressible(data) {
				t.Errorf("%d random bytes are compressible", size)
			}
		}
		for b := range slices.Chunk(data, blockSize) {
			clear(b[3000:])
		}
		if !compressible(data) {
			t.Errorf("%d bytes in blocks that end in zeroes are not compressible", size)
		}
	}
}

// Steps that fail or compete for the smallest budget all end, and return their memory.
func TestMemoryBudget(t *testing.T) {
	s := newSite(t)
	v := newVolume(3 * mib)
	s.pool = NewPool(0)
	s.pool.packMax, s.pool.batchMax = mib, extentSize
	v.fill(s.rng, 0, v.size, noise)
	var puts atomic.Int64
	s.refuse(func(c buckettest.Call) bool { return c.Op == buckettest.Put && puts.Add(1) == 2 }, bucket.ErrFull)
	var specs []BackupSpec
	for range 4 {
		specs = append(specs, s.spec(clusterA, v, Ref{}))
	}
	s.check(forEach(t.Context(), len(specs), specs, func(ctx context.Context, spec BackupSpec) error {
		if _, err := runBackup(ctx, s.Repository, spec, nil); !errors.Is(err, bucket.ErrFull) {
			return err
		}
		return nil
	}))
	if n := len(s.checkAll()); n != 3 || !s.pool.memory.TryAcquire(32*mib) {
		t.Errorf("%d backups exist, or memory has leaked", n)
	}
}

// A distant bucket gets several requests at a time.
func TestRequestsOverlap(t *testing.T) {
	s := newSite(t)
	v := newVolume(4 * mib)
	v.fill(s.rng, 0, v.size, noise)
	for _, op := range []buckettest.Op{buckettest.Put, buckettest.Get} {
		var calls atomic.Int64
		overlap := make(chan struct{})
		s.mem.SetHook(func(c buckettest.Call) buckettest.Fault {
			if c.Op == op && strings.Contains(c.Name, "/data/") {
				if calls.Add(1) == uploadsMax {
					close(overlap)
				}
				select {
				case <-overlap:
				case <-time.After(time.Minute):
					return buckettest.Fault{Err: fmt.Errorf("%s calls do not overlap", op)}
				}
			}
			return buckettest.Fault{}
		})
		s.checkRestores(s.backup(v, Ref{}).Ref)
	}
}
