// Package fill gives volumes the content of a source while hosts use them. It is the worker's part of a fill: the pass,
// which copies in the background, and the fetches, which copy the blocks that hosts are waiting for.
//
// The invariants are in ../worker/DESIGN.md.
package fill

import (
	"context"
	"errors"
	"fmt"
)

// ReadMax is the most that one Source.Read reads, in bytes.
const ReadMax = 4 << 20

// Range is a byte range of a volume.
type Range struct{ Offset, Length int64 }

// End returns the offset after the range.
func (r Range) End() int64 { return r.Offset + r.Length }

// Priority says who waits for a read.
type Priority uint8

const (
	// Background is the priority of the pass.
	Background Priority = iota
	// Urgent means that a host waits, or soon will. The read does not queue behind those in the background.
	Urgent
)

// Source is the content with which a volume is filled. It connects on first use, and again after a failure. It is safe for
// concurrent use.
//
// Offsets and lengths are multiples of 4096, within the source's size rounded up to that. The last block is padded with
// zeroes. Calls return when their context ends, and by themselves if the source does not respond. They do not use a buffer
// after they have returned.
//
// An error other than ErrUnreadable and ErrChanged means that the source is away, and the caller retries. Errors are shown
// to users, so they name the source, and contain no secret.
type Source interface {
	// Read fills all of data, which has any content before, and at most ReadMax bytes. Holes read as zeroes.
	Read(ctx context.Context, offset int64, data []byte, p Priority) error
	// Data returns the ranges from offset to next that may have data, in order. All other blocks there are certain to be
	// zeroes. next is above offset and at most end; the source chooses it so that the call and its result stay small. A source
	// that cannot tell returns the whole range.
	Data(ctx context.Context, offset, end int64) (data []Range, next int64, err error)
	// Close releases the connections. No call is in progress or follows.
	Close()
}

// PartSumSize is the length of the sum of one part in a fingerprint.
const PartSumSize = 8

// Mutable is a Source that others could write to. The worker with the pass watches it.
type Mutable interface {
	Source
	// Fingerprint returns a sum of PartSumSize bytes for each of some parts of the content, which it reads in the background
	// with little memory. The sum of a part with an unreadable block is all zeroes.
	Fingerprint(ctx context.Context) ([]byte, error)
	// Reserved reports whether the cluster's reservation still keeps others out, or none is wanted. The key or reservation of
	// another is ErrChanged.
	Reserved(ctx context.Context) (bool, error)
	// Reserve takes a reservation again that has vanished. The caller has found the fingerprint unchanged.
	Reserve(ctx context.Context) error
}

var (
	// ErrUnreadable means that the source works, but cannot read some block of a range. The caller finds the blocks with
	// smaller reads, unless the error is an *UnreadableError.
	ErrUnreadable = errors.New("the source cannot read the data")
	// ErrChanged means that the source is not what it was at the start, such as another LUN at the same address. It stops the
	// fill.
	ErrChanged = errors.New("the source has changed")
)

// UnreadableError is the result of a Read that has filled all of its buffer except for some ranges. It matches ErrUnreadable.
type UnreadableError struct {
	// Ranges are in order, and within the read.
	Ranges []Range
}

func (e *UnreadableError) Error() string {
	return fmt.Sprintf("%v in %d ranges", ErrUnreadable, len(e.Ranges))
}

func (e *UnreadableError) Unwrap() error { return ErrUnreadable }

// Weigher is a Source that knows roughly where its data is, more cheaply than Data does.
type Weigher interface {
	// Weigh calls f for ranges that do not overlap, with the number of bytes of data in each.
	Weigh(ctx context.Context, f func(r Range, data int64)) error
}
