package fill

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/internal/backup/repository"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
)

// Backup is a backup as a Source. A damaged record or index is unreadable. A backup that is pruned, or whose manifest is damaged,
// counts as away.
type Backup struct {
	// Name is that of the repository, for messages.
	Name string
	// Spec selects the backup. Its Admit applies only to reads in the background.
	Spec repository.RangedSpec
	// Open opens the repository. It is called again after a failure, which finds a share that is no longer mounted.
	Open func(context.Context) (*repository.Repository, error)
	// Observe returns the context for calls of the repository.
	Observe func(context.Context) context.Context

	repository atomic.Pointer[repository.Repository]
	// opening holds a token while Open runs.
	opening chan struct{}
	once    sync.Once
}

func (b *Backup) open(ctx context.Context) (r *repository.Repository, err error) {
	if r = b.repository.Load(); r != nil {
		return r, nil
	}
	b.once.Do(func() { b.opening = make(chan struct{}, 1) })
	select {
	case b.opening <- struct{}{}:
		defer func() { <-b.opening }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if r = b.repository.Load(); r == nil {
		r, err = b.Open(ctx)
		b.repository.Store(r)
	}
	return r, err
}

// with calls f with the open repository.
func (b *Backup) with(ctx context.Context, f func(context.Context, *repository.Repository) error) error {
	ctx = b.Observe(ctx)
	r, err := b.open(ctx)
	if err == nil {
		err = f(ctx, r)
	}
	if err == nil {
		return nil
	}
	if !errors.Is(ctx.Err(), context.Canceled) {
		b.repository.CompareAndSwap(r, nil)
	}
	return fmt.Errorf("cannot read the backup in the repository %s: %w", b.Name, err)
}

// Read implements Source.
func (b *Backup) Read(ctx context.Context, offset int64, data []byte, p Priority) error {
	spec := b.Spec
	if p == Urgent {
		spec.Admit = nil
	}
	var lost []volumeio.Range
	err := b.with(ctx, func(ctx context.Context, r *repository.Repository) (err error) {
		lost, err = r.ReadAt(ctx, spec, offset, data)
		return err
	})
	if err == nil && len(lost) > 0 {
		return &UnreadableError{rangesOf(lost)}
	}
	return err
}

// Data implements Source.
func (b *Backup) Data(ctx context.Context, offset, end int64) (_ []Range, next int64, err error) {
	var data []volumeio.Range
	err = b.with(ctx, func(ctx context.Context, r *repository.Repository) (err error) {
		data, next, err = r.DataRanges(ctx, b.Spec, offset, end)
		return err
	})
	return rangesOf(data), next, err
}

// Weigh implements Weigher.
func (b *Backup) Weigh(ctx context.Context, f func(Range, int64)) error {
	return b.with(ctx, func(ctx context.Context, r *repository.Repository) error {
		slices, err := r.DataSlices(ctx, b.Spec)
		for _, s := range slices {
			f(Range{int64(s.Slice) * repository.SliceSize, repository.SliceSize}.within(Range{0, replicas.WholeBlocks(b.Spec.Size)}), s.Bytes)
		}
		return err
	})
}

// Close implements Source.
func (*Backup) Close() {}

func rangesOf(ranges []volumeio.Range) (list []Range) {
	for _, r := range ranges {
		list = AppendRange(list, Range{r.Offset, r.Length})
	}
	return list
}
