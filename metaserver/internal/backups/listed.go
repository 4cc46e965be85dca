package backups

import (
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
)

// restorable returns the listed backups in a repository that are not known to be damaged, sorted by family and id.
func (b *Backups) restorable(repository string) (out []jobs.Listed) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	chains := b.list(repository).chains
	for _, family := range slices.Sorted(maps.Keys(chains)) {
		for _, r := range chains[family] {
			if m := r.member(family); m.Damage == "" {
				out = append(out, jobs.Listed{Family: family, ID: r.ID, Size: m.Size})
			}
		}
	}
	return out
}
