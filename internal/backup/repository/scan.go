package repository

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sync"
)

// scanFamiliesMax is the number of families that are scanned at a time.
const scanFamiliesMax = 4

type scan struct {
	r     *Repository
	spec  ScanSpec
	found findings

	mu      sync.Mutex
	backups []Backup
	lastIDs map[string]string
}

// Scan lists backups. It costs three listings for each family, and a GET for each manifest that is not cached.
func (r *Repository) Scan(ctx context.Context, spec ScanSpec) (ScanResult, error) {
	clusters, err := r.clusters(ctx, spec.Cluster)
	if err != nil {
		return ScanResult{}, err
	}
	if err := checkNames(spec.Families); err != nil {
		return ScanResult{}, err
	}
	s := &scan{r: r, spec: spec, lastIDs: map[string]string{}}
	for _, cluster := range clusters {
		families := slices.Compact(slices.Sorted(slices.Values(spec.Families)))
		if len(families) == 0 {
			if families, err = r.hexDirs(ctx, cluster+"/"); err != nil {
				return ScanResult{}, err
			}
		}
		err := forEach(ctx, scanFamiliesMax, families, func(ctx context.Context, family string) error { return s.family(ctx, cluster, family) })
		if err != nil {
			return ScanResult{}, err
		}
	}
	slices.SortFunc(s.backups, func(a, b Backup) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Volume, b.Volume), cmp.Compare(a.Cluster, b.Cluster), cmp.Compare(a.Family, b.Family))
	})
	return ScanResult{s.backups, s.found.warnings(""), s.lastIDs}, nil
}

// clusters returns the given cluster, or all if it is empty.
func (r *Repository) clusters(ctx context.Context, cluster string) ([]string, error) {
	if cluster == "" {
		return r.hexDirs(ctx, "")
	}
	return []string{cluster}, checkNames([]string{cluster})
}

func (s *scan) family(ctx context.Context, cluster, family string) error {
	walk := s.r.walkManifests(cluster, family, s.spec)
	need := cmp.Or(s.spec.Newest, math.MaxInt)
	for need > 0 {
		next, err := walk.next(ctx, need)
		if err != nil {
			return err
		}
		if len(next) == 0 {
			break
		}
		err = forEach(ctx, requestsMax/2, next, func(ctx context.Context, l listedManifest) error {
			m, err := s.r.listedManifest(ctx, l)
			if isMissing(err) {
				return nil // deleted since the listing
			} else if err != nil {
				return s.found.note(err)
			}
			if s.r.isLater(m) {
				return nil
			}
			s.mu.Lock()
			defer s.mu.Unlock()
			s.backups = append(s.backups, m.backup())
			need--
			return nil
		})
		if err != nil {
			return err
		}
	}
	walk.rememberEnd()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastIDs[cluster] = max(s.lastIDs[cluster], walk.lastID)
	return nil
}

// FindLost returns the finished backups of a cluster in some families that are not deleted, and have no readable manifest.
// A prune keeps all that they may need. known has the backups that the caller knows to be finished.
func (r *Repository) FindLost(ctx context.Context, cluster string, families []string, known []Ref) ([]Ref, error) {
	if err := checkNames(append([]string{cluster}, families...)); err != nil {
		return nil, err
	}
	keep := map[string][]string{}
	for _, ref := range known {
		if err := ref.check(); err != nil {
			return nil, err
		}
		keep[ref.Family] = append(keep[ref.Family], ref.ID)
	}

	var mu sync.Mutex
	var all []Ref
	err := forEach(ctx, scanFamiliesMax, families, func(ctx context.Context, family string) error {
		lost, err := r.findLost(ctx, PruneSpec{Cluster: cluster, Family: family, Keep: keep[family]})
		mu.Lock()
		defer mu.Unlock()
		all = append(all, lost...)
		return err
	})
	return all, err
}

func (r *Repository) findLost(ctx context.Context, spec PruneSpec) ([]Ref, error) {
	s, err := r.readState(ctx, spec.Cluster, spec.Family)
	if err != nil {
		return nil, err
	}
	found, missing, err := r.findManifests(ctx, spec, spec.Cluster, s)
	if err != nil {
		return nil, err
	}
	var lost []Ref
	for _, l := range missing {
		lost = append(lost, l.Ref)
	}

	var mu sync.Mutex
	found = slices.DeleteFunc(found, func(l listedManifest) bool { return s.deleted(l.ID) })
	err = forEach(ctx, requestsMax/2, found, func(ctx context.Context, l listedManifest) error {
		_, err := r.listedManifest(ctx, l)
		if !errors.Is(err, ErrDamaged) {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		lost = append(lost, l.Ref)
		return nil
	})
	return lost, err
}
