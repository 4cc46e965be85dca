package repository

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/backuporder"
	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

var errPastIsReadOnly = fmt.Errorf("%w: an earlier state of a repository cannot be changed", bucket.ErrDenied)

// Past is a read-only view of a repository's bucket, as it was just before a time. Pass it to Open.
//
// Manifests and documents are dated by their ids, which a copy of the repository keeps. A tombstone has only the
// storage's time. In doubt the view ignores it, so it may show a backup too many, but hides none that existed. It ignores
// all prune records, because a tombstone stays for as long as its manifest does.
type Past struct {
	bucket.Bucket
	before time.Time
	notes  []string
}

// NewPast returns a view of b, which is from bucket.Open. It includes the deleted objects of a bucket with versioning.
// The time is rounded down to a second, as ids are.
func NewPast(ctx context.Context, b bucket.Bucket, before time.Time) (*Past, error) {
	p := &Past{Bucket: b, before: before.Truncate(time.Second)}
	versions, err := bucket.OpenVersions(ctx, b, p.before)
	switch {
	case errors.Is(err, bucket.ErrNoVersionIDs):
		p.notes = []string{"This server's versions of objects cannot be used, so deleted and overwritten objects are not found. " +
			"If the bucket keeps versions, first restore them with the provider's own tools."}
	case errors.Is(err, bucket.ErrNoVersions):
		p.notes = []string{"The versions of objects cannot be listed. If the bucket has object lock or versioning, deleted backups are " +
			"found only with an access key that has s3:ListBucketVersions and s3:GetObjectVersion."}
	case err != nil:
		return nil, err
	case versions != nil:
		p.Bucket = versions
	}
	return p, nil
}

// Unwrap returns the bucket behind the view.
func (p *Past) Unwrap() bucket.Bucket { return p.Bucket }

// shows reports whether an entry of a listing belongs to the view.
func (p *Past) shows(o bucket.Object) bool {
	parts := strings.Split(o.Name, "/")
	if len(parts) < 4 || strings.HasSuffix(o.Name, "/") {
		return true
	}
	started, _, dated := backuporder.ParseID(strings.TrimSuffix(parts[len(parts)-1], copySuffix))
	switch {
	case parts[1] == "documents", parts[2] == "backup":
		return !dated || started.Before(p.before)
	case parts[2] == "state":
		return parts[3] == "deleted" && dated && !o.Modified.Before(started) && o.Modified.Before(p.before)
	}
	return true
}

// List implements bucket.Bucket.
func (p *Past) List(ctx context.Context, dir string, recursive bool, f func(bucket.Object) error) error {
	return p.Bucket.List(ctx, dir, recursive, func(o bucket.Object) error {
		if !p.shows(o) {
			return nil
		}
		return f(o)
	})
}

// ListAfter implements bucket.Bucket.
func (p *Past) ListAfter(ctx context.Context, dir, after string, f func(bucket.Object) error) error {
	return p.List(ctx, dir, false, func(o bucket.Object) error {
		if o.Name <= dir+after || strings.HasSuffix(o.Name, "/") {
			return nil
		}
		return f(o)
	})
}

// Get implements bucket.Bucket. It finds no tombstone, because only a listing has their times.
func (p *Past) Get(ctx context.Context, dst []byte, name string, offset, length int64) ([]byte, error) {
	if !p.shows(bucket.Object{Name: name}) {
		return dst, fmt.Errorf("read %s: %w", name, bucket.ErrNotFound)
	}
	return p.Bucket.Get(ctx, dst, name, offset, length)
}

// Put implements bucket.Bucket.
func (*Past) Put(context.Context, string, []byte) error { return errPastIsReadOnly }

// Create implements bucket.Bucket.
func (*Past) Create(context.Context, string, []byte) error { return errPastIsReadOnly }

// Delete implements bucket.Bucket.
func (*Past) Delete(context.Context, string) error { return errPastIsReadOnly }

// Notes returns what limits the view, if the repository was opened with a Past.
func (r *Repository) Notes() []string {
	if p, ok := r.bucket.(*Past); ok {
		return p.notes
	}
	return nil
}

// isLater reports whether a backup has data from after the time of a Past, although it was started before.
func (r *Repository) isLater(m *manifest) bool {
	p, ok := r.bucket.(*Past)
	return ok && !m.Taken.Before(p.before)
}

// Deletions returns when the newest backups of a cluster's families were deleted, in ascending order. It omits those that
// have no tombstone or no manifest.
func (r *Repository) Deletions(ctx context.Context, cluster string) ([]time.Time, error) {
	if err := checkNames([]string{cluster}); err != nil {
		return nil, err
	}
	families, err := r.hexDirs(ctx, cluster+"/")
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	var times []time.Time
	err = forEach(ctx, scanFamiliesMax, families, func(ctx context.Context, family string) error {
		list, err := r.listManifests(ctx, cluster, family)
		if err != nil || len(list) == 0 {
			return err
		}
		name := tombstoneName(list[0].Ref)
		return r.bucket.List(ctx, path.Dir(name)+"/", false, func(o bucket.Object) error {
			if o.Name == name {
				mu.Lock()
				defer mu.Unlock()
				times = append(times, o.Modified)
			}
			return nil
		})
	})
	slices.SortFunc(times, time.Time.Compare)
	return times, err
}

// CheckObjects returns ErrDamaged or ErrGone if an object of a backup is missing. It downloads only the indexes.
func (r *Repository) CheckObjects(ctx context.Context, ref Ref) error {
	m, err := r.existingManifest(ctx, ref)
	if err != nil {
		return err
	}
	for _, s := range m.Slices {
		var found findings
		if err := r.verifySlice(ctx, VerifySpec{}, m, s.Slice, nil, &found); err != nil {
			return err
		}
		if list := found.sorted(); len(list) > 0 {
			return list[0]
		}
	}
	return nil
}
