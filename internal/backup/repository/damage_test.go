package repository

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// scrub returns the ids of the damaged backups.
func (s *site) scrub(refs []Ref, p *Progress) (ids []string) {
	spec := ScrubSpec{Cluster: clusterA, Family: family, Share: 1}
	plan := must(s.PlanScrub(s.t.Context(), spec))
	spans := plan.Damage.Backups
	for _, slice := range plan.Slices {
		spans = append(spans, must(s.ScrubSlice(s.t.Context(), spec, slice.Slice, p)).Backups...)
	}
	for _, ref := range refs {
		if slices.ContainsFunc(spans, func(span Span) bool { return span.First <= ref.ID && ref.ID <= span.Last }) {
			ids = append(ids, ref.ID)
		}
	}
	return ids
}

// history makes four backups of a volume with two slices, each of which replaces some data.
func (s *site) history() (v *volume, refs []Ref) {
	v = newVolume(SliceSize + mib + 512)
	v.fill(s.rng, 0, 2*mib, noise)
	v.fill(s.rng, SliceSize, extentSize, text)
	refs = []Ref{s.backup(v, Ref{}).Ref}
	for i := range 3 {
		v.fill(s.rng, int64(i)*extentSize, extentSize, noise)
		refs = append(refs, s.backup(v, refs[i]).Ref)
	}
	return v, refs
}

// checkRescue checks that a restore and a read yield the backup with zeroes in the same listed ranges, and returns those.
func (s *site) checkRescue(ref Ref) (lost Loss) {
	s.t.Helper()
	want := s.content[ref].snapshot()
	got := newVolume(padded(want.size))
	s.check(runRestore(s.t.Context(), s.Repository, RestoreSpec{Backup: ref, To: got, Size: got.size, Lost: &lost}))
	for n := range want.blocks {
		for _, r := range lost.Ranges {
			if r.Offset <= n*blockSize && n*blockSize < r.Offset+r.Length {
				delete(want.blocks, n)
			}
		}
	}
	s.check(got.diff(want))
	var unread Loss
	read, err := s.read(ReadSpec{Backup: ref, Lost: func(l Loss) error {
		unread.Add(l)
		return nil
	}})
	s.check(err)
	s.check(read.diff(want))
	if unread.Bytes != lost.Bytes || !slices.Equal(unread.Ranges, lost.Ranges) {
		s.t.Fatalf("a read loses %v, and a restore %v", unread, lost)
	}
	return lost
}

func TestDamageCostsOnlyItsBlocks(t *testing.T) {
	testenv.Slow(t)
	intact := newSite(t)
	v, refs := intact.history()
	for i, name := range slices.Concat(intact.names("/data/"), intact.originals("/index/")) {
		for _, fault := range []string{"flipped", "unreadable", "missing"} {
			t.Run(fmt.Sprint(i, fault), func(t *testing.T) {
				s := intact.clone()
				s.t = t
				size := int64(s.dataEnd(s.alone(name)))
				switch fault {
				case "flipped":
					s.flip(name, int(size)-1)
					size = extentSize
				case "unreadable":
					s.mem.SetUnreadable(name, size-2)
					size = extentSize
				default:
					s.mem.SetObject(name, nil)
				}
				isPack := strings.Contains(name, "/data/")
				var damaged []string
				for _, ref := range refs {
					lost := s.checkRescue(ref)
					if lost.Bytes > 0 {
						damaged = append(damaged, ref.ID)
					}
					if isPack && lost.Bytes > max(size, extentSize) {
						t.Errorf("%s costs %v", name, lost)
					}
				}
				if found := s.scrub(refs, nil); len(found) == 0 || !slices.Equal(found, damaged) {
					t.Errorf("%s: the scrub finds %v, but %v have lost data", name, found, damaged)
				}
				next := s.backup(v, refs[len(refs)-1])
				s.checkRestores(next.Ref)
				if isPack && next.UploadedBytes > int64(s.pool.packMax)+16*kib {
					t.Errorf("the next backup uploads %d bytes", next.UploadedBytes)
				}
			})
		}
	}
}

func TestScrubReadsDataOnce(t *testing.T) {
	s := newSite(t)
	_, refs := s.history()
	stored := int64(0)
	for _, name := range slices.Concat(s.names("/data/"), s.originals("/index/")) {
		stored += int64(s.dataEnd(name))
	}
	var p Progress
	if found := s.scrub(refs, &p); len(found) > 0 || p.Transferred.Load() > stored || p.Transferred.Load() < stored-kib {
		t.Errorf("found %v, and read %d of %d bytes", found, p.Transferred.Load(), stored)
	}
	first := must(s.PlanScrub(t.Context(), ScrubSpec{Cluster: clusterA, Family: family, Share: 0.1}))
	rest := must(s.PlanScrub(t.Context(), ScrubSpec{Cluster: clusterA, Family: family, Share: 0.1, FirstSlice: first.NextSlice}))
	if len(first.Slices) != 1 || first.NextSlice != 1 || first.Share >= 1 || len(rest.Slices) != 1 || rest.Slices[0].Slice != 1 || rest.NextSlice != 0 {
		t.Error(first, rest)
	}
}

func TestDeletionIsNoDamage(t *testing.T) {
	s := newSite(t)
	_, refs := s.history()
	pruned := s.clone()
	pruned.prune(clusterA, refs[:3]...)
	var once sync.Once
	s.mem.SetHook(func(c buckettest.Call) buckettest.Fault {
		if strings.Contains(c.Name, "/index/") {
			once.Do(func() {
				for _, name := range slices.Concat(s.mem.Names(), pruned.mem.Names()) {
					s.mem.SetObject(name, pruned.mem.Object(name))
				}
			})
		}
		return buckettest.Fault{}
	})
	if found := s.scrub(refs, nil); len(found) > 0 || len(s.names("/damaged/")) > 0 {
		t.Errorf("found %v", found)
	}
	s.expect(s.RestoreSlice(t.Context(), RestoreSpec{Backup: refs[0], To: newVolume(5 * gib), Size: 5 * gib, Lost: new(Loss)}, 0, nil), ErrGone)
}
