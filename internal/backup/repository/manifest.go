package repository

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

const (
	manifestMax   = 64 << 20
	volumeSizeMax = 1 << 50
)

type manifest struct {
	Backup
	// Slices is sorted, and omits the slices that have no data.
	Slices []sliceRef `json:"slices"`

	// listed is what a listing said when the manifest was read, if there was one.
	listed stamp
}

// sliceRef is the entry of a manifest for one slice. It is copied unchanged for as long as the index is reused.
type sliceRef struct {
	Slice uint32 `json:"slice"`
	indexRef
	// DataBytes is the data in the slice, and NewBytes the part of it in the packs that were written with the index.
	DataBytes int64 `json:"data_bytes"`
	NewBytes  int64 `json:"new_bytes"`
	// Foreign means that the index needs a pack or an older index of another cluster than its own.
	Foreign bool `json:"foreign,omitempty"`
	// Pending is the number of blocks that have changed since a backup has read all indexes. DataBytes does not reflect them.
	Pending int `json:"pending,omitempty"`
}

// stamp changes when an object is replaced.
type stamp struct{ size, modified int64 }

func stampOf(o bucket.Object) stamp { return stamp{o.Size, o.Modified.UnixNano()} }

func (s sliceRef) valid(b *Backup) bool {
	return s.validIn(b.Family) && int64(s.Slice)*SliceSize < b.Size && 0 <= s.NewBytes && s.NewBytes <= s.DataBytes && s.DataBytes <= SliceSize
}

func (b *Backup) check() error {
	if b.Size <= 0 || b.Size > volumeSizeMax || b.Size%512 != 0 {
		return fmt.Errorf("%w: %d is not the size of a volume", ErrInvalid, b.Size)
	}
	if b.Taken.Year() < 0 || b.Taken.Year() > 9999 {
		return fmt.Errorf("%w: the time of the snapshot is out of range", ErrInvalid)
	}
	return b.Ref.check()
}

func parseManifest(ref Ref, content []byte) (*manifest, error) {
	m := &manifest{}
	if json.Unmarshal(content, m) != nil || m.Ref != ref || m.check() != nil || m.Parent == ref {
		return nil, damaged(ref.manifestName(), "it is not a valid manifest")
	}
	for i, s := range m.Slices {
		if !s.valid(&m.Backup) || i > 0 && s.Slice <= m.Slices[i-1].Slice {
			return nil, damaged(ref.manifestName(), fmt.Sprintf("its entry for slice %d is not valid", s.Slice))
		}
	}
	return m, nil
}

// slice returns the entry of a slice. A nil manifest has none.
func (m *manifest) slice(slice uint32) (sliceRef, bool) {
	if m == nil {
		return sliceRef{}, false
	}
	i, ok := slices.BinarySearchFunc(m.Slices, slice, func(s sliceRef, n uint32) int { return cmp.Compare(s.Slice, n) })
	if !ok {
		return sliceRef{}, false
	}
	return m.Slices[i], true
}

// backup returns a copy that shares nothing with the cache.
func (m *manifest) backup() Backup {
	b := m.Backup
	b.Group = slices.Clone(b.Group)
	return b
}

// readManifest reads a manifest from the bucket, and caches it.
func (r *Repository) readManifest(ctx context.Context, ref Ref, listed stamp) (*manifest, error) {
	if err := ref.check(); err != nil {
		return nil, err
	}
	content, err := readEither(ref.manifestName(), func(name string) ([]byte, error) { return r.getObject(ctx, name, manifestMax) })
	if err != nil {
		return nil, err
	}
	m, err := parseManifest(ref, content)
	if err != nil {
		return nil, err
	}
	m.listed = listed
	r.remember(ref.manifestName(), m, len(content))
	return m, nil
}

// manifest returns a manifest that may have been removed since it was cached.
func (r *Repository) manifest(ctx context.Context, ref Ref) (*manifest, error) {
	if m, ok := cached[*manifest](r, ref.manifestName()); ok {
		return m, nil
	}
	return r.readManifest(ctx, ref, stamp{})
}

// listedManifest returns a manifest that a listing has just reported.
func (r *Repository) listedManifest(ctx context.Context, l listedManifest) (*manifest, error) {
	if m, ok := cached[*manifest](r, l.manifestName()); ok && m.listed == l.stamp && l.stamp != (stamp{}) {
		return m, nil
	}
	return r.readManifest(ctx, l.Ref, l.stamp)
}

// existingManifest returns the manifest of a backup that is not deleted.
func (r *Repository) existingManifest(ctx context.Context, ref Ref) (*manifest, error) {
	if err := r.checkNotDeleted(ctx, ref); err != nil {
		return nil, err
	}
	m, err := r.readManifest(ctx, ref, stamp{})
	if isMissing(err) {
		return nil, gone(ref)
	}
	return m, err
}

func gone(ref Ref) error { return fmt.Errorf("%w: %s of volume %s", ErrGone, ref.ID, ref.Family) }

// explain turns the damage that a reader of a backup found into ErrGone, if a deletion is its cause.
func (r *Repository) explain(ctx context.Context, ref Ref, err error) error {
	if isMissing(err) {
		if _, cause := r.existingManifest(ctx, ref); cause != nil && !errors.Is(cause, ErrDamaged) {
			return cause
		}
	}
	return err
}

// listedManifest is what a listing says about a manifest and its copy. A stamp is zero if that object is not listed.
type listedManifest struct {
	Ref
	stamp, copyStamp stamp
}

// objects returns those that are listed.
func (l listedManifest) objects() (list []bucket.Object) {
	if l.stamp != (stamp{}) {
		list = append(list, bucket.Object{Name: l.manifestName(), Size: l.stamp.size})
	}
	if l.copyStamp != (stamp{}) {
		list = append(list, bucket.Object{Name: l.manifestName() + copySuffix, Size: l.copyStamp.size})
	}
	return list
}

// listManifests returns the manifests of a family, newest first, including those of deleted backups.
func (r *Repository) listManifests(ctx context.Context, cluster, family string) ([]listedManifest, error) {
	return r.listManifestsFrom(ctx, cluster, family, "", math.MaxInt)
}

// listManifestsFrom is listManifests for the ids from a given one. After keysMax objects, it returns those and
// errLongListing.
func (r *Repository) listManifestsFrom(ctx context.Context, cluster, family, from string, keysMax int) ([]listedManifest, error) {
	var list []listedManifest
	positions := map[string]int{}
	keys := 0
	err := r.listIDs(ctx, familyDir(cluster, family)+"backup/", from, func(id string, o bucket.Object) error {
		if _, seen := positions[id]; !seen {
			positions[id] = len(list)
			list = append(list, listedManifest{Ref: Ref{cluster, family, id}})
		}
		if l := &list[positions[id]]; strings.HasSuffix(o.Name, copySuffix) {
			l.copyStamp = stampOf(o)
		} else {
			l.stamp = stampOf(o)
		}
		keys++
		return checkListing(keys, keysMax)
	})
	byID := func(a, b listedManifest) int { return cmp.Compare(a.ID, b.ID) }
	if errors.Is(err, errLongListing) && !slices.IsSortedFunc(list, byID) {
		err = errUnordered
	}
	slices.SortFunc(list, byID)
	slices.Reverse(list)
	return list, err
}
