package repository

import (
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/testsupport/buckettest"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// everyKind returns three backups that share the index of a pruned one, in a repository with every kind of object.
func (s *site) everyKind() (*volume, []Ref) {
	s.pool = layerPool()
	v := newVolume(SliceSize + mib)
	v.fill(s.rng, 0, 2*mib, noise)
	v.fill(s.rng, SliceSize, extentSize, noise)
	refs := []Ref{s.backup(v, Ref{}).Ref}
	for i, blocks := range []int64{20, 4, 1, 1} {
		v.fill(s.rng, int64(i)*extentSize+blockSize, blocks*blockSize, noise)
		refs = append(refs, s.backup(v, refs[i]).Ref)
	}
	s.prune(clusterA, refs[0])
	s.check(s.putMarker(s.t.Context(), tombstoneName(refs[1])))
	must(s.PlanBackup(s.t.Context(), s.spec(clusterB, v, refs[4])))
	s.check(s.PutDocument(s.t.Context(), Document{clusterA, "description", refs[4].ID, []byte("a document")}, 0))
	return v, refs[2:]
}

// spoilers are the ways in which an object can fail.
var spoilers = map[string]func(s *site, name string){
	"flipped at the start":  func(s *site, name string) { s.flip(name, 0) },
	"flipped in the middle": func(s *site, name string) { s.flip(name, len(s.mem.Object(name))/2) },
	"flipped at the end":    func(s *site, name string) { s.flip(name, -1) },
	"truncated":             func(s *site, name string) { s.mem.SetObject(name, s.mem.Object(name)[:len(s.mem.Object(name))/2]) },
	"unreadable":            func(s *site, name string) { s.mem.SetUnreadable(name, int64(len(s.mem.Object(name))/2)) },
	"missing":               func(s *site, name string) { s.mem.SetObject(name, nil) },
}

// TestNoObjectCostsMoreThanItsData spoils each object in turn, and checks what is lost before and after a prune.
func TestNoObjectCostsMoreThanItsData(t *testing.T) {
	testenv.Slow(t)
	intact := newSite(t)
	v, refs := intact.everyKind()
	for _, name := range intact.mem.Names() {
		for fault, spoil := range spoilers {
			size := int64(len(intact.mem.Object(name)))
			if size == 0 && fault != "missing" {
				continue
			}
			t.Run(strings.ReplaceAll(name, "/", " ")+" "+fault, func(t *testing.T) {
				s := intact.clone()
				s.t = t
				spoil(s, name)
				s.Repository = must(Open(t.Context(), s.mem, Options{Key: testKey, Pool: s.pool, WithoutConfig: true}))
				var limit int64
				if strings.Contains(name, "/data/") {
					limit = size
				}
				s.checkLossAtMost(refs, limit)
				s.prune(clusterA)
				s.checkLossAtMost(refs[len(refs)-1:], limit)
				s.scrub(refs, nil)
				next := s.backup(v, refs[len(refs)-1])
				s.checkRestores(next.Ref)
				if next.UploadedBytes > limit+8*kib {
					t.Errorf("the next backup uploads %d bytes", next.UploadedBytes)
				}
			})
		}
	}
}

func (s *site) checkLossAtMost(refs []Ref, limit int64) {
	s.t.Helper()
	existing := s.existing()
	for _, ref := range refs {
		if !slices.Contains(existing, ref) {
			s.t.Fatalf("%v is not listed", ref)
		}
		if lost := s.checkRescue(ref); lost.Bytes > limit {
			s.t.Fatalf("%v loses %v", ref, lost)
		}
	}
}

// spoilHalf flips a bit in, or removes, either all manifests and indexes or all their copies.
func (s *site) spoilHalf(copies bool) {
	for i, name := range slices.Concat(s.names("/index/"), s.names("/backup/")) {
		if strings.HasSuffix(name, copySuffix) == copies {
			spoilers[[]string{"missing", "flipped at the end"}[i/2%2]](s, name)
		}
	}
	s.dropCache()
}

// TestScrubRestoresCopies also covers a repository that has none.
func TestScrubRestoresCopies(t *testing.T) {
	s := newSite(t)
	_, refs := s.everyKind()
	for _, copies := range []bool{true, false, true} {
		s.spoilHalf(copies)
		var p Progress
		if found := s.scrub(refs, &p); len(found) > 0 || p.Spared.Load() == 0 {
			t.Fatalf("the scrub finds %v damaged, and counts %d spared objects", found, p.Spared.Load())
		}
	}
	s.spoilHalf(false)
	for _, ref := range refs {
		s.checkRestores(ref)
	}
}

func TestBackupReplacesIndexThatCannotBeRepaired(t *testing.T) {
	s := newSite(t)
	v, ref, layers := s.layered()
	s.flip(layers[0].Index+copySuffix, -1)
	s.refuse(func(c buckettest.Call) bool { return c.Op == buckettest.Put && isIndexOf(layers, c.Name) }, bucket.ErrDenied)
	s.check(s.verify(VerifySpec{Backup: ref, Cluster: clusterA}))
	next := s.backup(v, ref)
	s.mem.SetObject(layers[0].Index, nil)
	s.checkRestores(next.Ref)
	if next.UploadedBytes > 4*kib {
		t.Errorf("the next backup uploads %d bytes", next.UploadedBytes)
	}
}

func isIndexOf(layers []layer, name string) bool {
	return slices.ContainsFunc(layers, func(l layer) bool { return strings.HasPrefix(name, l.Index) })
}
