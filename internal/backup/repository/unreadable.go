package repository

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// Storage with checksums fails the read of damaged data, but so does storage that is down or resets a link. A range counts
// as damaged only if it fails in each of readRounds attempts over 10 s, while another object can be read after each of them.
// Nothing is deleted or overwritten because of that verdict, and each later reader tries the range again.
const (
	readRounds = 5
	// readPause is the pause before the second round. Each further pause is longer by as much.
	readPause = time.Second
	// controlTriesMax is the number of objects that are tried in order to find one that can be read.
	controlTriesMax = 16
	// verdictLife is how long one failed attempt is enough to repeat the verdict about a range.
	verdictLife = time.Hour
)

// verdict is the cached range of an object that was found to be unreadable. The zero value means none.
type verdict struct {
	offset, length int64
	at             time.Time
}

type freshVerdictKey struct{}

// withFreshVerdicts returns a context in which get ignores its earlier verdicts, because the storage may have recovered
// since. It is for reads whose failure loses data of a restore.
func withFreshVerdicts(ctx context.Context) context.Context {
	return context.WithValue(ctx, freshVerdictKey{}, true)
}

func unreadable(name string, cause error) error {
	return &damageError{name: name, reason: fmt.Sprintf("its reads keep failing, while other objects can be read (%v)", cause), unreadable: true}
}

func isUnreadable(err error) bool {
	d, ok := errors.AsType[*damageError](err)
	return ok && d.unreadable
}

// get reads from an object that should exist. It returns ErrDamaged if the object is missing or the range is unreadable.
func (r *Repository) get(ctx context.Context, dst []byte, name string, offset, length int64) ([]byte, error) {
	var data []byte
	read := func(ctx context.Context, name string) (err error) {
		data, err = r.tryGet(ctx, dst, name, offset, length)
		return err
	}

	// A standby polls every few seconds, and must not wait for the same manifest or prune record each time.
	key := name + " verdict"
	last, _ := cached[verdict](r, key)
	recent := last.offset == offset && last.length == length && time.Since(last.at) < verdictLife
	if recent && ctx.Value(freshVerdictKey{}) == nil {
		err := read(bucket.WithoutReadRetries(ctx), name)
		if errors.Is(err, bucket.ErrUnreadable) {
			return nil, unreadable(name, err)
		}
		r.remember(key, verdict{}, len(key))
		return data, err
	}

	err := read(ctx, name)
	if !errors.Is(err, bucket.ErrUnreadable) {
		return data, err
	}
	bad, err := readAgain(ctx, r, name, []string{name}, read)
	if isUnreadable(bad[name]) {
		r.remember(key, verdict{offset, length, time.Now()}, len(key))
	}
	return data, cmp.Or(err, bad[name])
}

// tryGet is get without a verdict about a failed read: it returns bucket.ErrUnreadable.
func (r *Repository) tryGet(ctx context.Context, dst []byte, name string, offset, length int64) ([]byte, error) {
	data, err := r.bucket.Get(ctx, dst, name, offset, length)
	if errors.Is(err, bucket.ErrNotFound) {
		return nil, &damageError{name: name, reason: "it does not exist", missing: true}
	}
	return data, err
}

// mayExist returns false only if the bucket says that an object does not exist.
func (r *Repository) mayExist(ctx context.Context, name string) (bool, error) {
	_, err := r.tryGet(bucket.WithoutReadRetries(ctx), nil, name, 0, 1)
	switch {
	case isMissing(err):
		return false, nil
	case errors.Is(err, bucket.ErrUnreadable):
		return true, nil
	}
	return err == nil, err
}

// readAgain reads some parts of an object, and returns the damage of each that has some. It repeats the reads that fail with
// bucket.ErrUnreadable, and returns that error if it cannot tell damage from a failure of the whole storage.
func readAgain[Part comparable](ctx context.Context, r *Repository, name string, parts []Part, read func(context.Context, Part) error) (map[Part]error, error) {
	ctx = bucket.WithoutReadRetries(ctx)
	bad := map[Part]error{}
	failed := map[Part]error{}
	control := controlRead{r: r, except: name}
	storageWorks := true

	for round := range readRounds {
		if err := wait.Sleep(ctx, time.Duration(round)*r.pool.readPause); err != nil {
			return nil, context.Cause(ctx)
		}
		clear(failed)
		for _, part := range parts {
			switch err := read(ctx, part); {
			case errors.Is(err, ErrDamaged):
				bad[part] = err
			case errors.Is(err, bucket.ErrUnreadable):
				failed[part] = err
			case err != nil:
				return nil, err
			}
		}
		if len(failed) == 0 {
			return bad, nil
		}
		parts = slices.Collect(maps.Keys(failed))
		storageWorks = storageWorks && control.succeeds(ctx)
	}

	if !storageWorks {
		return nil, fmt.Errorf("%w; reads of other objects fail too: check the storage, and try again", failed[parts[0]])
	}
	for part, cause := range failed {
		bad[part] = unreadable(name, cause)
	}
	return bad, nil
}

// controlRead shows that the storage works, by reading a range of another object than the one in doubt.
type controlRead struct {
	r      *Repository
	except string
	// name and offset are chosen by the first read. All later ones must succeed there too, or else a storage that fails
	// most reads would pass.
	name   string
	offset int64
}

func (c *controlRead) succeeds(ctx context.Context) bool {
	if c.name != "" {
		return c.read(ctx)
	}
	for _, o := range c.candidates(ctx) {
		c.name = o.Name
		c.offset = rand.Int64N(max(o.Size-extentSize, 1))
		if c.read(ctx) {
			return true
		}
	}
	return false
}

// read reads as much as a record has, because a faulty network may pass only short replies.
func (c *controlRead) read(ctx context.Context) bool {
	_, err := c.r.bucket.Get(ctx, nil, c.name, c.offset, extentSize)
	return err == nil
}

// candidates returns the largest objects from the start of a listing. A file server with a dead disk may still have the
// small ones in its cache.
func (c *controlRead) candidates(ctx context.Context) []bucket.Object {
	var objects []bucket.Object
	// The objects before an error will do.
	_ = c.r.bucket.List(ctx, "", true, func(o bucket.Object) error {
		if o.Name != c.except && o.Size > 0 {
			objects = append(objects, o)
		}
		return checkListing(len(objects), pageKeys)
	})
	slices.SortFunc(objects, func(a, b bucket.Object) int { return cmp.Compare(b.Size, a.Size) })
	return objects[:min(len(objects), controlTriesMax)]
}
