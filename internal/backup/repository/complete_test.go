package repository

import (
	"slices"
	"testing"
)

// TestIncomplete removes and truncates each object in turn. Exactly the backups that then fail to restore are reported, although
// the cache has their manifests and indexes.
func TestIncomplete(t *testing.T) {
	s := newSite(t)
	v := newVolume(SliceSize + mib)
	v.fill(s.rng, 0, 16*blockSize, noise)
	v.fill(s.rng, SliceSize, blockSize, noise)
	refs := []Ref{s.backup(v, Ref{}).Ref}
	v.fill(s.rng, mib, blockSize, noise)
	refs = append(refs, s.run(s.spec(clusterB, v, refs[0])).Ref)
	if got := must(s.Incomplete(t.Context(), refs)); got != nil {
		t.Fatalf("in a complete repository: %v", got)
	}
	reported := 0
	for _, name := range s.originals("/" + family + "/") {
		for _, how := range []string{"missing", "truncated"} {
			c := s.clone()
			must(s.Scan(t.Context(), ScanSpec{}))
			spoilers[how](c, c.alone(name))
			got := must(c.Incomplete(t.Context(), refs))
			c.dropCache()
			want := slices.DeleteFunc(slices.Clone(refs), func(ref Ref) bool { return c.verify(VerifySpec{Backup: ref, Data: true}) == nil })
			if !slices.Equal(got, want) {
				t.Errorf("%s is %s: got %v, want %v", name, how, got, want)
			}
			reported += len(got)
		}
	}
	if reported == 0 {
		t.Error("nothing was reported")
	}
	s.prune(clusterA, refs[0])
	if got := must(s.Incomplete(t.Context(), refs)); got != nil {
		t.Errorf("after a deletion: %v", got)
	}
}
