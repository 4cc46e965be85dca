package repository

import (
	"context"
	"errors"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

// A manifest or an index says where thousands of times its size in data is, so each is stored twice. These
// invariants hold:
//
//  1. A copy has the same records as its original, and is written after it. So either of them proves that the backup is finished.
//  2. A copy is needed for as long as its original is.
//  3. One of the two is replaced only with the authenticated content of the other.
//
// A scrub or a verification adds the copies that are missing.
const copySuffix = ".copy"

// readEither reads an object or, if that is damaged, its copy.
func readEither[T any](name string, read func(name string) (T, error)) (T, error) {
	value, err := read(name)
	if !errors.Is(err, ErrDamaged) && !errors.Is(err, bucket.ErrUnreadable) {
		return value, err
	}
	second, secondErr := read(name + copySuffix)
	switch {
	case secondErr == nil:
		return second, nil
	case isMissing(secondErr), errors.Is(secondErr, ErrDamaged) && !isMissing(err):
		return value, err
	}
	return value, secondErr
}

// manifestMayExist returns false only if the bucket says that neither a manifest nor its copy exists.
func (r *Repository) manifestMayExist(ctx context.Context, ref Ref) (bool, error) {
	exists, err := r.mayExist(ctx, ref.manifestName())
	if exists || err != nil {
		return exists, err
	}
	return r.mayExist(ctx, ref.manifestName()+copySuffix)
}

// copyManifest stores the copy of a manifest, unless it exists. It reads the original, which any attempt may have written.
func (r *Repository) copyManifest(ctx context.Context, ref Ref) error {
	name := ref.manifestName()
	content, err := r.getObject(ctx, name, manifestMax)
	if errors.Is(err, ErrDamaged) {
		return nil // the caller has read the copy, or the backup was deleted meanwhile
	}
	if err != nil {
		return err
	}
	err = r.bucket.Create(ctx, name+copySuffix, r.sealObject(name+copySuffix, content))
	if errors.Is(err, bucket.ErrExists) {
		return nil
	}
	return err
}

// resealIndex returns an index with the records of another one, which has the name from.
func (r *Repository) resealIndex(from, to string, object []byte, headSize int64) ([]byte, error) {
	old, err := r.openHeader(from, object)
	if err != nil {
		return nil, err
	}
	head, err := old.open(nil, object[headerSize:headSize], headerSize)
	if err != nil {
		return nil, err
	}
	entries, err := old.open(nil, object[headSize:], int(headSize))
	if err != nil {
		return nil, err
	}
	salt := random(saltSize)
	c := r.cipher(to, salt)
	return c.seal(c.seal(r.appendHeader(nil, salt), head), entries), nil
}

// putIndexTwice stores an index and its copy.
func (r *Repository) putIndexTwice(ctx context.Context, ref indexRef, object []byte) error {
	second, err := r.resealIndex(ref.Index, ref.Index+copySuffix, object, ref.headSize())
	if err != nil {
		return err
	}
	if err := r.bucket.Put(ctx, ref.Index, object); err != nil {
		return err
	}
	return r.bucket.Put(ctx, ref.Index+copySuffix, second)
}

// repairer restores the second instance of manifests and indexes.
type repairer struct {
	r *Repository
	// cluster is the cluster that may write, or empty.
	cluster  string
	progress *Progress
}

// manifest repairs a manifest or its copy.
func (p repairer) manifest(ctx context.Context, ref Ref) error {
	return p.repair(ctx, ref.manifestName(), func(from, to string) ([]byte, error) {
		content, err := p.r.getObject(ctx, from, manifestMax)
		if err != nil {
			return nil, err
		}
		return p.r.sealObject(to, content), nil
	})
}

// index repairs an index or its copy.
func (p repairer) index(ctx context.Context, ref indexRef) error {
	return p.repair(ctx, ref.Index, func(from, to string) ([]byte, error) {
		object, err := p.r.get(ctx, nil, from, 0, ref.Size+1)
		if err := checkLength(from, object, ref.Size, err); err != nil {
			return nil, err
		}
		return p.r.resealIndex(from, to, object, ref.headSize())
	})
}

// repair reads an object and its copy, and replaces the one that is damaged. If both are, their readers report it. convert
// authenticates one, and returns its content sealed as the other.
func (p repairer) repair(ctx context.Context, name string, convert func(from, to string) ([]byte, error)) error {
	if !isHex(p.cluster) {
		return nil
	}
	second := name + copySuffix
	asSecond, firstErr := convert(name, second)
	asFirst, secondErr := convert(second, name)
	for _, err := range []error{firstErr, secondErr} {
		if err != nil && !errors.Is(err, ErrDamaged) {
			return err
		}
	}
	switch {
	case firstErr != nil && secondErr == nil:
		return p.replace(ctx, name, asFirst, true)
	case firstErr == nil && secondErr != nil:
		return p.replace(ctx, second, asSecond, !isMissing(secondErr))
	}
	return nil
}

// replace stores an object. Where that is not allowed, it reports a damaged index, so that the next backup writes a new one.
func (p repairer) replace(ctx context.Context, name string, object []byte, wasDamaged bool) error {
	if wasDamaged && p.progress != nil {
		p.progress.Spared.Add(1)
	}
	err := bucket.ErrDenied
	if strings.HasPrefix(name, p.cluster+"/") {
		err = p.r.bucket.Put(ctx, name, object)
	}
	refused := errors.Is(err, bucket.ErrDenied) || errors.Is(err, bucket.ErrExists) || errors.Is(err, bucket.ErrFull)
	switch {
	case !refused:
		return err
	case !wasDamaged:
		return nil
	}
	return p.r.reportDamage(ctx, p.cluster, []*damageError{{name: strings.TrimSuffix(name, copySuffix)}})
}
