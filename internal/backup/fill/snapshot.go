package fill

import (
	"context"
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
)

// FromSnapshot returns a snapshot as a Source. Its lost blocks are unreadable. One that is deleted counts as away.
func FromSnapshot(s volumeio.Snapshot) Source { return snapshotSource{s} }

type snapshotSource struct{ snapshot volumeio.Snapshot }

// Read implements Source. The context says whether the read is urgent.
func (s snapshotSource) Read(ctx context.Context, offset int64, data []byte, _ Priority) error {
	err := s.snapshot.Read(ctx, offset, data, make([]uint32, len(data)/blockSize))
	if !errors.Is(err, volumeio.ErrLost) {
		return ofSnapshot(err)
	}
	// A salvage loses whole chunks, which smaller reads would take long to find.
	span := Range{offset, int64(len(data))}
	var lost []Range
	err = s.snapshot.Changes(ctx, nil, span.Offset, span.Length, func(r volumeio.Range) error {
		if r.Lost {
			lost = AppendRange(lost, Range{r.Offset, r.Length})
		}
		return nil
	})
	if err != nil {
		return ofSnapshot(err)
	}
	intact, _ := divide([]Range{span}, lost)
	for _, r := range intact {
		if err := s.snapshot.Read(ctx, r.Offset, r.in(data, span), make([]uint32, r.Length/blockSize)); err != nil {
			return ofSnapshot(err)
		}
	}
	if len(lost) == 0 {
		return nil
	}
	return &UnreadableError{lost}
}

func ofSnapshot(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, volumeio.ErrLost):
		return fmt.Errorf("%w: %w", ErrUnreadable, err)
	}
	return fmt.Errorf("cannot read the snapshot: %w", err)
}

// Data implements Source.
func (s snapshotSource) Data(ctx context.Context, offset, end int64) ([]Range, int64, error) {
	data, next, err := collect(offset, end, func(length int64, add func(volumeio.Range) error) error {
		return s.snapshot.Changes(ctx, nil, offset, length, add)
	})
	return data, next, ofSnapshot(err)
}

// Close implements Source.
func (snapshotSource) Close() {}
