package repository

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

// pageKeys is the number of names that one request to S3 lists.
const pageKeys = 1000

// errLongListing ends a listing that costs more than its caller wants to spend.
var errLongListing = errors.New("the listing is too long")

// errUnordered is errLongListing for a listing that was not in ascending order, and so cannot be continued.
var errUnordered = fmt.Errorf("%w, and has no order", errLongListing)

func checkListing(keys, keysMax int) error {
	if keys >= keysMax {
		return errLongListing
	}
	return nil
}

// listIDs calls f for the objects in dir that are named after a backup id, and for their copies, unless that is lower than from.
func (r *Repository) listIDs(ctx context.Context, dir, from string, f func(id string, o bucket.Object) error) error {
	before := from[:max(len(from)-1, 0)]
	return r.bucket.ListAfter(ctx, dir, before, func(o bucket.Object) error {
		id := strings.TrimSuffix(o.Name[len(dir):], copySuffix)
		if !isID(id) || id < from {
			return nil
		}
		return f(strings.Clone(id), o) // the caller may keep many ids, and needs no more of the name
	})
}
