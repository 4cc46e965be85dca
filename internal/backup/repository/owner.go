package repository

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

const (
	// ownerDir is the directory of a cluster that has its owner records.
	ownerDir = "/owner/"
	ownerMax = 16 << 10
	// ownersKept is the number of records that stay. A writer with a stale listing then still collides with its rival.
	ownersKept = 4
)

// Owner is an owner record. Copies of a cluster have its id, and each tries to add the next record before it writes. The
// metaserver draws the conclusions.
type Owner struct {
	// Number is 0 if there is no record.
	Number uint64 `json:"-"`
	// Token is empty if the record is damaged.
	Token    string   `json:"token"`
	Hardware []string `json:"hardware,omitempty"`
}

func ownerName(number uint64) string { return fmt.Sprintf("%016x", number) }

// AddOwner stores a record, unless one has its number, and returns the newest one. If that is the new record, it deletes an old
// one, where the bucket allows it.
func (r *Repository) AddOwner(ctx context.Context, cluster string, o Owner) (Owner, error) {
	if err := checkNames([]string{cluster}); err != nil {
		return Owner{}, err
	}
	dir := cluster + ownerDir
	name := dir + ownerName(o.Number)
	if err := r.bucket.Create(ctx, name, r.sealObject(name, mustJSON(o))); err != nil && !errors.Is(err, bucket.ErrExists) {
		return Owner{}, err
	}

	// The record that counts may be from another writer, and so may a later one.
	numbers, err := r.ownerNumbers(ctx, dir, o.Number)
	if err != nil {
		return Owner{}, err
	}
	newest, err := r.readOwner(ctx, dir, slices.Max(append(numbers, o.Number)))
	if err == nil && newest.Token == o.Token && o.Number > ownersKept {
		_ = r.bucket.Delete(ctx, dir+ownerName(o.Number-ownersKept)) // a leftover is small and harmless
	}
	return newest, err
}

// NewestOwner returns the newest record of a cluster. It lists those below from only if there is no other, because a bucket that
// refuses deletions has all that were ever written.
func (r *Repository) NewestOwner(ctx context.Context, cluster string, from uint64) (Owner, error) {
	if err := checkNames([]string{cluster}); err != nil {
		return Owner{}, err
	}
	dir := cluster + ownerDir
	numbers, err := r.ownerNumbers(ctx, dir, from)
	if err == nil && len(numbers) == 0 && from > 1 {
		numbers, err = r.ownerNumbers(ctx, dir, 0)
	}
	if err != nil || len(numbers) == 0 {
		return Owner{}, err
	}
	return r.readOwner(ctx, dir, slices.Max(numbers))
}

// ownerNumbers lists the records from a number on.
func (r *Repository) ownerNumbers(ctx context.Context, dir string, from uint64) (numbers []uint64, err error) {
	err = r.bucket.ListAfter(ctx, dir, ownerName(max(from, 1)-1), func(o bucket.Object) error {
		name := strings.TrimPrefix(o.Name, dir)
		if number, err := strconv.ParseUint(name, 16, 63); err == nil && name == ownerName(number) {
			numbers = append(numbers, number)
		}
		return nil
	})
	return numbers, err
}

func (r *Repository) readOwner(ctx context.Context, dir string, number uint64) (Owner, error) {
	content, err := r.getObject(ctx, dir+ownerName(number), ownerMax)
	if err != nil && !errors.Is(err, ErrDamaged) {
		return Owner{}, err
	}
	o := Owner{Number: number}
	if err != nil || json.Unmarshal(content, &o) != nil {
		return Owner{Number: number}, nil //nolint:nilerr // the next record replaces a damaged one
	}
	return o, nil
}
