package disk

import (
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// Step calls fn for the first n keys in [from, to), in order. It returns the key at which to continue, or nil if there
// are no more. fn borrows its arguments.
func (x *Index) Step(from, to []byte, n int, fn func(key, value []byte) error) (next []byte, err error) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	if x.closed {
		return nil, ErrClosed
	}
	it, err := x.DB.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	if err != nil {
		return nil, WrapIndex(err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()

	for ok := it.First(); ok; ok = it.Next() {
		if n == 0 {
			return slices.Clone(it.Key()), nil
		}
		n--
		if err := fn(it.Key(), it.Value()); err != nil {
			return nil, err
		}
	}
	if err := it.Error(); err != nil {
		return nil, WrapIndex(err)
	}
	return nil, nil
}
