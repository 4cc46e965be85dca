package worker

import (
	"bytes"
	"context"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
)

// image is a volume in memory.
type image []byte

func (m image) Size() int64 { return int64(len(m)) }

func (m image) Changes(_ context.Context, _ volumeio.Snapshot, offset, length int64, f func(volumeio.Range) error) error {
	return f(volumeio.Range{Offset: offset, Length: min(length, m.Size()-offset), Data: true})
}

func (m image) Read(_ context.Context, offset int64, data []byte, crcs []uint32) error {
	copy(data, m[offset:])
	for i, block := range slices.Collect(slices.Chunk(data, 4096)) {
		crcs[i] = crc32.Checksum(block, crc32.MakeTable(crc32.Castagnoli))
	}
	return nil
}

func (m image) Write(_ context.Context, offset int64, data []byte, _ []uint32) error {
	copy(m[offset:], data)
	return nil
}

func (m image) Zero(_ context.Context, offset, length int64) error {
	clear(m[offset : offset+length])
	return nil
}

// images implements volumes, by volume id.
type images map[uint64]image

func (v images) snapshot(m *metav1.VolumeVersion) (volumeio.Snapshot, error) {
	return v[m.GetVolume()], nil
}

func (v images) destination(m *metav1.VolumeVersion, _ *metav1.WriteGrant) (volumeio.Destination, error) {
	return v[m.GetVolume()], nil
}

const (
	testCluster = "000102030405060708090a0b0c0d0e0f"
	testFamily  = "602a51a4f603973dfca4f69046c65389"
	testSize    = 1 << 20
)

// site is an executor with a directory repository. Volume 1 has data, and volume 2 is empty.
type site struct {
	t        *testing.T
	volumes  images
	executor *executor
	// base has the fields that all assignments share.
	base *metav1.Assignment
}

func newSite(t *testing.T) *site {
	s := &site{t: t, volumes: images{1: make(image, testSize), 2: make(image, testSize)}}
	if _, err := rand.NewChaCha8([32]byte{}).Read(s.volumes[1]); err != nil {
		t.Fatal(err)
	}
	s.executor = newExecutor(s.volumes, 0, newMetrics(prometheus.NewRegistry(), &Worker{}))
	s.base = &metav1.Assignment{Cluster: testCluster, Repository: "r", Access: &metav1.RepositoryAccess{Url: t.TempDir(), Key: bytes.Repeat([]byte{7}, 32)}}
	opened := s.do(&metav1.WorkSpec{Work: &metav1.WorkSpec_Open{Open: &metav1.OpenWork{Create: true, Write: true}}})
	s.base.RepositoryId = opened.GetRepositoryId()
	if !opened.GetCreated() || opened.GetRepositoryId() == "" {
		t.Fatalf("opened %v", opened)
	}
	return s
}

// try runs all steps of a spec, as the metaserver orders them, and returns the last result.
func (s *site) try(spec *metav1.WorkSpec) (result *metav1.WorkResult, err error) {
	a := proto.CloneOf(s.base)
	run := func(step metav1.WorkStep) {
		a.Spec, a.Step = spec, step
		if err == nil {
			result, err = s.executor.execute(s.t.Context(), a, &progress{})
		}
	}
	if spec.GetBackup() == nil && spec.GetRestore() == nil && spec.GetVerify() == nil {
		run(metav1.WorkStep_WORK_STEP_SINGLE)
		return result, err
	}
	run(metav1.WorkStep_WORK_STEP_PLAN)
	a.Plan = result.GetPlan()
	for _, planned := range result.GetSlices() {
		a.Slice = planned.GetSlice()
		run(metav1.WorkStep_WORK_STEP_SLICE)
		a.Slices = append(a.Slices, &metav1.SliceResult{Slice: a.GetSlice(), Result: result.GetSlice()})
	}
	if spec.GetBackup() != nil {
		run(metav1.WorkStep_WORK_STEP_FINISH)
	}
	return result, err
}

func (s *site) do(spec *metav1.WorkSpec) *metav1.WorkResult {
	s.t.Helper()
	result, err := s.try(spec)
	if err != nil {
		s.t.Fatal(err)
	}
	return result
}

func (s *site) fails(spec *metav1.WorkSpec, want metav1.FailureKind) {
	s.t.Helper()
	if _, err := s.try(spec); err == nil || failureOf(s.base.GetAccess(), err).GetKind() != want {
		s.t.Errorf("got %v, want %v", err, want)
	}
}

// backUp backs up volume 1, and checks that the manifest says what it was given.
func (s *site) backUp() *metav1.VolumeBackup {
	s.t.Helper()
	want := &metav1.VolumeBackup{
		Ref: &metav1.BackupRef{Cluster: testCluster, Family: testFamily, Id: "20261227-103000-4f2a9c"}, Repository: "r", Volume: "db", Snapshot: "s",
		Size: testSize, LogicalBlock: 512, ChunkSize: 16 << 20, StripeUnit: 64 << 10, StripeCount: 4, Pool: "hdd", TakenUnixMs: 1798367400123, Scheduled: true,
		Sequence: 1<<60 + 1, MaybeOlder: true, Identity: &metav1.DiskIdentity{Serial: []byte("  beaf11"), Designators: [][]byte{{1, 3, 0, 1, 0x60}}},
		Group:  []*metav1.GroupMember{{Volume: "db", Family: testFamily}},
		Origin: &metav1.BackupRef{Cluster: strings.Repeat("f", 32), Family: testFamily, Id: "20261226-103000-000000"},
	}
	work := &metav1.BackupWork{Backup: want, Snapshot: &metav1.VolumeVersion{Volume: 1}}
	got := s.do(&metav1.WorkSpec{Work: &metav1.WorkSpec_Backup{Backup: work}}).GetBackups()[0]
	want.DataBytes = testSize
	want.UploadedBytes = max(got.GetUploadedBytes(), testSize)
	want.FinishedUnixMs = max(got.GetFinishedUnixMs(), 1)
	if !proto.Equal(got, want) {
		s.t.Errorf("got %v\nwant %v", got, want)
	}
	return got
}

var scanAll = &metav1.WorkSpec{Work: &metav1.WorkSpec_Scan{Scan: &metav1.ScanWork{}}}

func restoreOf(b *metav1.VolumeBackup) *metav1.WorkSpec {
	return &metav1.WorkSpec{Work: &metav1.WorkSpec_Restore{Restore: &metav1.RestoreWork{Backup: b.GetRef(), Volume: &metav1.VolumeVersion{Volume: 2, Size: testSize}}}}
}

func TestBackupRestoreAndPrune(t *testing.T) {
	s := newSite(t)
	b := s.backUp()
	if found := s.do(scanAll).GetBackups(); len(found) != 1 || !proto.Equal(found[0], b) {
		t.Errorf("the scan has found %v", found)
	}
	s.do(restoreOf(b))
	if !bytes.Equal(s.volumes[1], s.volumes[2]) {
		t.Error("the restored volume differs")
	}
	keep := &metav1.PruneWork{Family: testFamily, Keep: []string{"20200101-000000-000000"}, Before: "20200102-000000-000000"}
	if r := s.do(&metav1.WorkSpec{Work: &metav1.WorkSpec_Prune{Prune: keep}}); len(r.GetWarnings()) != 1 || s.do(scanAll).GetLastId() != keep.GetBefore() {
		t.Errorf("the prune has not missed a known backup, or the scan has not seen its record: %v", r)
	}
	prune := &metav1.PruneWork{Family: testFamily, Delete: []string{b.GetRef().GetId()}, Before: "20261228-000000-000000"}
	if r := s.do(&metav1.WorkSpec{Work: &metav1.WorkSpec_Prune{Prune: prune}}); r.GetDeletedBytes() < testSize || len(s.do(scanAll).GetBackups()) > 0 {
		t.Errorf("the prune has left the backup: %v", r)
	}
	s.fails(restoreOf(b), metav1.FailureKind_FAILURE_KIND_GONE)
}

func TestDocuments(t *testing.T) {
	s := newSite(t)
	put := &metav1.PutDocumentWork{Kind: "metadata", Id: "20261227-103000-4f2a9c", Content: []byte("content"), Keep: 2}
	s.do(&metav1.WorkSpec{Work: &metav1.WorkSpec_PutDocument{PutDocument: put}})
	got := s.do(&metav1.WorkSpec{Work: &metav1.WorkSpec_GetDocument{GetDocument: &metav1.GetDocumentWork{Kind: "metadata"}}}).GetDocuments()
	if len(got) != 1 || !proto.Equal(got[0], &metav1.Document{Cluster: testCluster, Id: put.GetId(), Content: put.GetContent()}) {
		t.Errorf("got %v", got)
	}
}

func TestFailuresOfRealSteps(t *testing.T) {
	s := newSite(t)
	verify := &metav1.WorkSpec{Work: &metav1.WorkSpec_Verify{Verify: &metav1.VerifyWork{Backup: s.backUp().GetRef(), Data: true}}}
	s.do(verify)
	s.fails(&metav1.WorkSpec{}, metav1.FailureKind_FAILURE_KIND_PERMANENT)
	if err := os.RemoveAll(filepath.Join(s.base.GetAccess().GetUrl(), testCluster, testFamily, "data")); err != nil {
		t.Fatal(err)
	}
	s.fails(verify, metav1.FailureKind_FAILURE_KIND_DAMAGED)
	s.base.Access.Key[0]++
	s.fails(scanAll, metav1.FailureKind_FAILURE_KIND_WRONG_KEY)

	s.base.Access.Url = t.TempDir() // a share that is not mounted
	s.fails(verify, metav1.FailureKind_FAILURE_KIND_NO_REPOSITORY)
	if files, err := os.ReadDir(s.base.GetAccess().GetUrl()); err != nil || len(files) > 0 {
		t.Errorf("the mount point has %v: %v", files, err)
	}
}

func TestFinishedSliceIsNotUploadedAgain(t *testing.T) {
	s := newSite(t)
	uploaded := func(id string) (n uint64) {
		t.Helper()
		a := proto.CloneOf(s.base)
		backup := &metav1.VolumeBackup{
			Ref: &metav1.BackupRef{Cluster: testCluster, Family: testFamily, Id: id}, Volume: "db", Size: testSize, LogicalBlock: 512,
			Group: []*metav1.GroupMember{{Volume: "db", Family: testFamily}},
		}
		a.Spec = &metav1.WorkSpec{Work: &metav1.WorkSpec_Backup{Backup: &metav1.BackupWork{Backup: backup, Snapshot: &metav1.VolumeVersion{Volume: 1}}}}
		for _, a.Step = range []metav1.WorkStep{metav1.WorkStep_WORK_STEP_PLAN, metav1.WorkStep_WORK_STEP_SLICE} {
			p := &progress{}
			result, err := s.executor.execute(t.Context(), a, p)
			if err != nil || len(result.GetPlan())+len(result.GetSlice()) == 0 {
				t.Fatalf("%v: %v, %v", a.GetStep(), result, err)
			}
			a.Plan, n = result.GetPlan(), p.transferred.Load()
		}
		return n
	}
	first := uploaded("20261227-103000-000001")
	again := uploaded("20261227-103000-000001")
	other := uploaded("20261227-103000-000002")
	if first < testSize || again > 4096 || other < testSize {
		t.Errorf("uploaded %d bytes, then %d for the same slice, and %d for another backup", first, again, other)
	}
}
