package direct

import (
	"context"
	"fmt"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// ErrNotBegun means that a copyset has yet to start the fill. A later call may succeed.
var ErrNotBegun = replicas.ErrNotBegun

// Filling is a volume that hosts use while it is being filled. As a volumeio.Destination it changes only blocks that are still
// unfilled, so any write may be repeated, or take effect late. A copyset in which the fill has ended has no such blocks.
//
// With a context of replicas.Urgent, writes take no pauses, and may use the space that is left to hosts. Zero stores a mark for
// each block, so it is not meant for the holes of a whole source.
type Filling struct {
	writer
	number uint64
}

// Filling returns the volume v during the fill with the given number. It makes no calls.
func (c *Cluster) Filling(v *metav1.VolumeVersion, number uint64) (*Filling, error) {
	m, err := mapOf(v)
	switch {
	case err != nil:
		return nil, err
	case v.GetVersion() != 0 || number == 0:
		return nil, fmt.Errorf("%w: fill %d of version %d", ErrInvalid, number, v.GetVersion())
	}
	f := &Filling{number: number}
	f.writer = writer{c: c, m: m, copysets: m.Copysets(), mutate: f.supply}
	return f, nil
}

// Locate fetches the volume's routes before they are stale. If it is called every 10 s, no write waits for the metaserver.
func (f *Filling) Locate(ctx context.Context) error {
	return f.c.locate(ctx, f.copysets, routesStale/2)
}

// supply sends the data of q, or zeroes if it has none.
func (f *Filling) supply(ctx context.Context, q *chunkwire.Request) error {
	q.Op = chunkwire.Supply
	q.Seq = layout.Seq(f.number)
	if !replicas.IsUrgent(ctx) {
		q.Initiator = layout.FirstBulkInitiator
	}
	result, err := f.send(ctx, q)
	switch {
	case err != nil:
		return err
	case result.Status != chunkwire.StaleCut:
		return writeError(q.Copyset, &result)
	case result.Cut < f.number:
		return replicas.NotBegun(q.Copyset)
	}
	return nil
}

// Unfilled calls each, in order, for the unfilled ranges within the given one, which may extend beyond the size. Adjacent ranges
// need not be joined. The time depends on the number of chunks, and on the data that they have.
func (f *Filling) Unfilled(ctx context.Context, offset, length int64, each func(volumeio.Range) error) error {
	if offset < 0 || length < 0 || offset%layout.BlockSize != 0 {
		return fmt.Errorf("%w: %d bytes at offset %d", ErrInvalid, length, offset)
	}
	end := offset + min(length, f.m.Size-offset)
	stripe := replicas.StripeSize(f.m)
	for at := offset / stripe * stripe; max(at, offset) < end; {
		var unfilled []volumeio.Range
		var next int64
		err := f.c.retry(ctx, f.copysets, func() (err error) {
			unfilled, next, err = f.c.replicas.Unfilled(ctx, f.m, f.number, at, end)
			return err
		})
		if err != nil {
			return err
		}
		for _, r := range replicas.Within(unfilled, offset, end) {
			r.Length = replicas.WholeBlocks(r.Length)
			if err := each(r); err != nil {
				return err
			}
		}
		at = next
	}
	return nil
}
