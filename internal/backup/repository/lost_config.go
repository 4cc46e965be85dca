package repository

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

// The way back to a backup does not depend on the present ashlar.json, which an attacker may have deleted or overwritten:
//
//  1. No repository is created where the key opens an object, or a version of one that the access key can list.
//  2. Open stores ashlar.json again only on request, only if the bucket's versions show that it belongs there, and never in
//     place of that of another repository, which may be in use.
//  3. Any other Open without WithoutConfig fails, so that a cluster notices that its bucket was emptied.

// configVersionsMax is the number of versions of ashlar.json that are tried.
const configVersionsMax = 16

const versionsHint = "If a bucket with versioning or object lock has been emptied, use an access key that has s3:ListBucketVersions and s3:GetObjectVersion"

// in returns a repository with the key of r in b, and without an id.
func (r *Repository) in(b bucket.Bucket) *Repository {
	return &Repository{bucket: b, pool: r.pool, key: r.key, format: r.format}
}

// openWithoutConfig handles an ashlar.json that is damaged, or is that of another key. If the storage fails to read that
// file, the error includes bucket.ErrUnreadable, because a retry may fix it.
func (r *Repository) openWithoutConfig(ctx context.Context, o Options, cause error) error {
	foreign := errors.Is(cause, ErrWrongKey)
	keysMax := math.MaxInt
	if foreign { // the key is more likely wrong, and that should be reported soon
		keysMax = pageKeys
	}
	present := r.in(r.bucket)
	found, readable, err := present.recoverID(ctx, keysMax)
	if err != nil && !foreign {
		return err
	}
	var kept *Repository
	var versionsErr error
	if !isUnreadable(cause) {
		kept, versionsErr = r.findInVersions(ctx, o.ID, !readable, keysMax)
	}

	displaces := kept != nil && o.RestoreConfig && readable && present.id != kept.id // a later repository with the same key
	switch {
	case kept != nil && !displaces:
		r.id, r.format = kept.id, kept.format
		return r.openFromVersions(ctx, o, foreign)
	case readable:
		r.id, r.format = present.id, present.format
		return r.tolerate(o, r.lostConfig(cause))
	case foreign:
		return cause
	case isUnreadable(cause):
		return fmt.Errorf("read %s: %w", configName, bucket.ErrUnreadable)
	case found:
		return fmt.Errorf("%w, and the key does not open them: try again with their key, or use an empty location", ErrLostConfig)
	case versionsErr != nil && !errors.Is(versionsErr, bucket.ErrNoVersions):
		return fmt.Errorf("look for an earlier version of %s: %w", configName, versionsErr)
	case !isMissing(cause):
		return fmt.Errorf("%w, and its %s is not valid: check the URL, or remove that file", ErrNoRepository, configName)
	case o.Create && o.ID == "":
		return r.create(ctx)
	case versionsErr != nil && !errors.Is(versionsErr, bucket.ErrNoVersionIDs):
		return fmt.Errorf("%w (%s is missing): check the URL. %s", ErrNoRepository, configName, versionsHint)
	}
	return fmt.Errorf("%w (%s is missing): check the URL and the mount", ErrNoRepository, configName)
}

// lostConfig returns the error for a repository of which only the other objects are left.
func (r *Repository) lostConfig(cause error) error {
	line := mustJSON(r.config())
	switch {
	case isUnreadable(cause):
		return fmt.Errorf("%w (%w): if that persists, store this line there as %s: %s", ErrLostConfig, bucket.ErrUnreadable, configName, line)
	case errors.Is(cause, ErrWrongKey):
		return fmt.Errorf("%w by that of another repository. If nothing uses that one here, store this line there as %s: %s", ErrReplacedConfig, configName, line)
	}
	return fmt.Errorf("%w: store this line there as %s: %s", ErrLostConfig, configName, line)
}

// tolerate turns an error into a warning, if the caller needs no ashlar.json.
func (r *Repository) tolerate(o Options, err error) error {
	if !o.WithoutConfig {
		return err
	}
	r.warning = err.Error()
	return nil
}

// openFromVersions opens a repository whose id is from the versions of the bucket.
func (r *Repository) openFromVersions(ctx context.Context, o Options, foreign bool) error {
	const advice = "The bucket has kept versions: to read backups that were deleted or overwritten, add --as-of with a time before that."
	switch {
	case foreign:
		return r.tolerate(o, fmt.Errorf("%w by that of another repository. %s That works with a repository that is added with --read-only. "+
			"To write to it, make sure that nothing uses the other repository here, and delete %s", ErrReplacedConfig, advice, configName))
	case !o.RestoreConfig || o.ID != "" && o.ID != r.ID():
		return r.tolerate(o, fmt.Errorf("%w or deleted. %s To write to it again, run ashlar repository update NAME --read-only=false", ErrReplacedConfig, advice))
	}
	if err := r.bucket.Put(ctx, configName, append(mustJSON(r.config()), '\n')); err != nil {
		return fmt.Errorf("%w or deleted, and cannot be stored again (%w). To recover from it, add it with --read-only", ErrReplacedConfig, err)
	}
	r.warning = fmt.Sprintf("the repository's %s had been overwritten or deleted, and has been stored again. %s", configName, advice)
	return r.readConfig(ctx)
}

// findInVersions returns the last repository that the key opens among the versions of ashlar.json, or nil. id, if not
// empty, is the one that it must have. With objects, it also tries the first versions of other objects: the lock of
// ashlar.json is the first to end.
func (r *Repository) findInVersions(ctx context.Context, id string, objects bool, keysMax int) (*Repository, error) {
	versions, err := bucket.OpenVersions(ctx, r.bucket, time.Time{})
	if versions == nil {
		return nil, err
	}
	history, err := versions.History(ctx, configName, configVersionsMax, configMax)
	if err != nil {
		return nil, err
	}
	for _, text := range history {
		earlier := r.in(versions)
		if earlier.useConfig(text) == nil && (id == "" || id == earlier.ID()) {
			return earlier, nil
		}
	}
	if !objects {
		return nil, nil
	}
	earlier := r.in(versions)
	if _, readable, err := earlier.recoverID(ctx, keysMax); !readable {
		return nil, err
	}
	return earlier, nil
}

// precedes reports whether r is an earlier state of a location at which the repository with an id was created later, with
// the same key. That happens in an emptied bucket, with an access key that cannot list versions.
func (r *Repository) precedes(ctx context.Context, id string) bool {
	if _, ok := r.bucket.(*Past); !ok {
		return false
	}
	later, _ := r.findInVersions(ctx, id, false, 0) // after an error, the ids still differ
	return later != nil
}
