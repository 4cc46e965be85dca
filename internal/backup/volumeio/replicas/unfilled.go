package replicas

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// unfilledChunks is the number of chunks that one call of Unfilled covers, rounded up to whole stripes.
const unfilledChunks = 4096

// ErrNotBegun means that a copyset has yet to start a fill.
var ErrNotBegun = errors.New("it has not started the fill yet")

// NotBegun returns ErrNotBegun for a copyset.
func NotBegun(c layout.CopysetID) error { return fmt.Errorf("copyset %d: %w", c, ErrNotBegun) }

// IsUrgent reports whether ctx is derived from a result of Urgent.
func IsUrgent(ctx context.Context) bool { return urgent(ctx) }

// Unfilled returns the unfilled ranges of the fill with the given number, in order, for some stripes from offset on. offset is
// the start of a stripe, and no stripe after limit is needed. next is the offset to continue from. The error is ErrNotBegun if a
// copyset has yet to start the fill.
func (r *Client) Unfilled(ctx context.Context, m *layout.Map, number uint64, offset, limit int64) (unfilled []volumeio.Range, next int64, err error) {
	stripe := StripeSize(m)
	first := uint32(offset/stripe) * m.StripeCount
	most := (unfilledChunks + m.StripeCount - 1) / m.StripeCount * m.StripeCount
	end := first + min(most, uint32(layout.ChunksFor(limit, m.ChunkSize, m.StripeCount))-first)
	chunks := map[layout.CopysetID][]uint32{}
	for chunk := first; chunk < end; chunk++ {
		if c, ok := m.Copyset(chunk); ok {
			chunks[c] = append(chunks[c], chunk)
		}
	}

	copysets := slices.Collect(maps.Keys(chunks))
	blocks := make([][]*chunkv1.ChangedBlocks, len(copysets))
	ends := make([]uint32, len(copysets))
	err = Parallel(ctx, len(copysets), func(ctx context.Context, i int) error {
		c := copysets[i]
		q := &chunkv1.ListLostRequest{Copyset: uint64(c), Volume: uint64(m.CopyID()), Chunks: chunks[c], Fill: number, Paced: true}
		for q.First = first; q.GetFirst() < first+m.StripeCount; {
			a, err := r.listLost(ctx, q)
			if err != nil {
				return err
			}
			blocks[i] = append(blocks[i], a.GetLost()...)
			q.First = a.GetNext()
		}
		ends[i] = q.GetFirst()
		return nil
	})
	if err != nil {
		return nil, 0, err
	}
	for _, reached := range ends {
		end = min(end, reached)
	}
	unfilled, stripes := Place(m, slices.Concat(blocks...), end/m.StripeCount)
	return unfilled, int64(stripes) * stripe, nil
}

// listLost makes one call to the leader of a copyset.
func (r *Client) listLost(ctx context.Context, q *chunkv1.ListLostRequest) (a *chunkv1.ListLostReply, err error) {
	c := layout.CopysetID(q.GetCopyset())
	begun := true
	err = r.Step(ctx, c, func() error {
		return r.Ask(Urgent(ctx), c, func(ctx context.Context, client chunkv1.VersionsClient) (err error) { // the leader first
			a, err = client.ListLost(ctx, q)
			switch {
			case status.Code(err) == codes.FailedPrecondition:
				begun = false
				return nil
			case err == nil && a.GetNext() <= q.GetFirst():
				return BadReply("the next chunk is %d", a.GetNext())
			}
			return err
		})
	})
	if err == nil && !begun {
		return nil, NotBegun(c)
	}
	return a, err
}
