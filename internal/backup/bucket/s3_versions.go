package bucket

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

// knownVersionsMax limits the version ids that a view remembers.
const knownVersionsMax = 1 << 14

// ErrNoVersions means that the server or the access key does not allow a listing of versions.
var ErrNoVersions = errors.New("the versions of objects cannot be listed")

// ErrNoVersionIDs is an ErrNoVersions that no access key cures. Google Cloud Storage lists versions with other tags than S3.
var ErrNoVersionIDs = fmt.Errorf("%w: the server lists them without ids", ErrNoVersions)

// Versions is a view of an S3 bucket, in which every object exists that still has a version, even behind a delete marker.
// It has the content of its last version from before a time or, if it is younger, of its first. Only the reads of the view
// differ from those of the bucket.
type Versions struct {
	*s3Bucket
	before time.Time

	mu struct {
		sync.Mutex
		known map[string]*string
	}
}

// OpenVersions returns a view of b, or nil if b is a directory or empty. b is from Open, or wraps such a bucket and has the
// method Unwrap() Bucket.
func OpenVersions(ctx context.Context, b Bucket, before time.Time) (*Versions, error) {
	v := &Versions{s3Bucket: remoteOf(b), before: before}
	if v.s3Bucket == nil {
		return nil, nil
	}
	page, err := v.page(ctx, &s3.ListObjectVersionsInput{Bucket: &v.bucket, Prefix: &v.prefix, MaxKeys: aws.Int32(1)})
	if f, ok := errors.AsType[*failure](err); ok && !f.retry {
		return nil, fmt.Errorf("%w: %w", ErrNoVersions, f)
	}
	if err != nil {
		return nil, err
	}
	if len(page.Versions)+len(page.DeleteMarkers) == 0 { // it is empty, or the server has sent an ordinary listing
		return nil, nil
	}
	if slices.ContainsFunc(page.Versions, func(o types.ObjectVersion) bool { return aws.ToString(o.VersionId) == "" }) {
		return nil, ErrNoVersionIDs
	}
	v.mu.known = map[string]*string{}
	return v, nil
}

func remoteOf(b Bucket) *s3Bucket {
	switch b := b.(type) {
	case *s3Bucket:
		return b
	case *Versions:
		return b.s3Bucket
	case interface{ Unwrap() Bucket }:
		return remoteOf(b.Unwrap())
	}
	return nil
}

// History returns the first bytes of the versions of an object, newest first. It looks at no more than count versions and
// delete markers, and leaves out those that cannot be read.
func (v *Versions) History(ctx context.Context, name string, count int32, length int64) ([][]byte, error) {
	if err := CheckRange(name, 0, length); err != nil {
		return nil, err
	}
	page, err := v.page(ctx, &s3.ListObjectVersionsInput{Bucket: &v.bucket, Prefix: aws.String(v.prefix + name), MaxKeys: &count})
	if err != nil {
		return nil, err
	}
	var contents [][]byte
	for _, o := range page.Versions {
		if aws.ToString(o.Key) != v.prefix+name {
			continue
		}
		content, err := v.getVersion(ctx, nil, name, idOf(&o), 0, length)
		if errors.Is(err, ErrNotFound) || errors.Is(err, ErrUnreadable) {
			continue
		}
		if err != nil {
			return nil, err
		}
		contents = append(contents, content)
	}
	return contents, nil
}

// idOf returns nil if the bucket has no versioning.
func idOf(o *types.ObjectVersion) *string {
	if aws.ToBool(o.IsLatest) && aws.ToString(o.VersionId) == "null" {
		return nil
	}
	return o.VersionId
}

func (v *Versions) page(ctx context.Context, in *s3.ListObjectVersionsInput) (page *s3.ListObjectVersionsOutput, err error) {
	err = v.retry(ctx, "list the versions of", strings.TrimPrefix(*in.Prefix, v.prefix), func(ctx context.Context, a *attempt) (err error) {
		page, err = v.client.ListObjectVersions(ctx, in, a.use)
		if err == nil && page.IsTruncated == nil && page.Name == nil {
			return final(nil, "the reply is not an S3 listing; check the endpoint")
		}
		return err
	})
	return page, err
}

// walk calls f for the chosen version of each key that starts with prefix, in the order of the keys. If subdir is not
// nil, it gets the subdirectories instead of f getting their keys.
func (v *Versions) walk(ctx context.Context, prefix string, subdir func(string) error, f func(*types.ObjectVersion) error) error {
	in := s3.ListObjectVersionsInput{Bucket: &v.bucket, Prefix: aws.String(v.prefix + prefix), MaxKeys: &v.pageSize}
	if subdir != nil {
		in.Delimiter = aws.String("/")
	}
	var chosen *types.ObjectVersion
	for range listPagesMax {
		page, err := v.page(ctx, &in)
		if err != nil {
			return err
		}
		for _, p := range page.CommonPrefixes {
			if subdir == nil {
				break
			}
			if err := subdir(aws.ToString(p.Prefix)); err != nil {
				return err
			}
		}
		for _, next := range page.Versions { // those of a key are adjacent, and the newest is first
			if chosen != nil && aws.ToString(chosen.Key) != aws.ToString(next.Key) {
				if err := f(chosen); err != nil {
					return err
				}
				chosen = nil
			}
			if chosen == nil || !aws.ToTime(chosen.LastModified).Before(v.before) {
				chosen = &next
			}
		}
		if !aws.ToBool(page.IsTruncated) {
			if chosen == nil {
				return nil
			}
			return f(chosen)
		}
		if aws.ToString(page.NextKeyMarker) == aws.ToString(in.KeyMarker) && aws.ToString(page.NextVersionIdMarker) == aws.ToString(in.VersionIdMarker) {
			break
		}
		in.KeyMarker = page.NextKeyMarker
		in.VersionIdMarker = page.NextVersionIdMarker
	}
	return fmt.Errorf("list the versions of %s: the listing does not end", v.url(prefix))
}

// List implements Bucket.
func (v *Versions) List(ctx context.Context, dir string, recursive bool, f func(Object) error) error {
	if err := CheckDir(dir); err != nil {
		return err
	}
	var subdir func(string) error
	if !recursive {
		seen := map[string]bool{}
		subdir = func(key string) error {
			rest, ok := strings.CutPrefix(key, v.prefix+dir)
			if !ok || rest == "" || seen[rest] || CheckDir(dir+rest) != nil {
				return nil //nolint:nilerr // a listing leaves out foreign names
			}
			seen[rest] = true
			return f(Object{Name: dir + rest})
		}
	}
	return v.walk(ctx, dir, subdir, func(o *types.ObjectVersion) error {
		rest, ok := strings.CutPrefix(aws.ToString(o.Key), v.prefix+dir)
		if !ok || CheckName(dir+rest) != nil {
			return nil //nolint:nilerr // as above
		}
		return f(Object{Name: dir + rest, Size: aws.ToInt64(o.Size), Modified: aws.ToTime(o.LastModified)})
	})
}

// ListAfter implements Bucket.
func (v *Versions) ListAfter(ctx context.Context, dir, after string, f func(Object) error) error {
	return v.List(ctx, dir, false, func(o Object) error {
		if o.Name <= dir+after || strings.HasSuffix(o.Name, "/") {
			return nil
		}
		return f(o)
	})
}

// Get implements Bucket.
func (v *Versions) Get(ctx context.Context, dst []byte, name string, offset, length int64) ([]byte, error) {
	if err := CheckRange(name, offset, length); err != nil {
		return dst, err
	}
	id, err := v.versionOf(ctx, name)
	if err != nil {
		return dst, err
	}
	return v.getVersion(ctx, dst, name, id, offset, length)
}

// versionOf returns the id of an object's chosen version. It is nil if the object is missing, or the bucket has no versioning.
func (v *Versions) versionOf(ctx context.Context, name string) (*string, error) {
	v.mu.Lock()
	id, ok := v.mu.known[name]
	v.mu.Unlock()
	if ok {
		return id, nil
	}
	enough := errors.New("the key itself sorts first")
	err := v.walk(ctx, name, nil, func(o *types.ObjectVersion) error {
		if aws.ToString(o.Key) == v.prefix+name {
			id = idOf(o)
		}
		return enough
	})
	if err != nil && !errors.Is(err, enough) {
		return nil, err
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.mu.known) >= knownVersionsMax {
		clear(v.mu.known)
	}
	v.mu.known[name] = id
	return id, nil
}
