package volume

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// While a volume is being filled from a source, a copyset rejects a piece that needs an unfilled block. The piece then has a
// worker fetch that block, and is sent again.
//
// Invariants:
//
//  1. Only the rejected piece is sent again, with a new sequence number. The copyset remembers the rejection of the old one,
//     so a late duplicate has no effect. Rules 1 and 2 of the package apply to the new request as to any other.
//  2. A piece that waits for a fetch has no sequence number, no request in flight and no share of the budget. So it delays
//     neither other operations nor Fence.
//  3. A piece fails only if it is rejected again for the same fill, after a worker has found its blocks unreadable, or after
//     the Fetcher has not known that fill for unknownMax. The survivor of a salvage may have missed the end of a fill. But one
//     rejection proves nothing, because it or the Fetcher may be outdated.

// ErrUnfilled means that a block of a volume that is being filled is needed, and the client has no Fetcher.
var ErrUnfilled = errors.New("volume: the block has not been filled from the volume's source yet")

// errUnreadable is the ErrMedium of a block that no worker can supply.
var errUnreadable = fmt.Errorf("%w, or cannot be read from the source of the volume's fill", ErrMedium)

// Fetch names blocks of a volume that is being filled.
type Fetch struct {
	Volume layout.VolumeID
	// Number is that of the fill.
	Number uint64
	// Offset and Length are multiples of layout.BlockSize. The last block may extend beyond the volume.
	Offset, Length int64
}

// Fetched is the result of a fetch.
type Fetched uint8

// The results, from the best to the worst.
const (
	// FetchDone means that all blocks are filled.
	FetchDone Fetched = iota
	// FetchUnreadable means that the source cannot read some blocks. The others are filled.
	FetchUnreadable
	// FetchFailed means that no worker has filled the blocks. A later fetch may succeed.
	FetchFailed
	// FetchUnknown means that the volume has no such fill, as far as the Fetcher knows.
	FetchUnknown
)

// Fetcher has workers fill blocks.
type Fetcher interface {
	// Fetch returns as soon as ctx is done.
	Fetch(ctx context.Context, f Fetch) Fetched
}

const (
	// A piece that is rejected again waits from fetchPauseMin to fetchPauseMax before its next fetch.
	fetchPauseMin, fetchPauseMax = 10 * time.Millisecond, 500 * time.Millisecond
	// unknownMax is how long a piece waits for the Fetcher to learn of its fill.
	unknownMax = 5 * time.Second
	// edgesJoined is the length up to which one fetch covers both partial blocks of a write, in bytes.
	edgesJoined = 256 << 10
)

// fetches is what a piece remembers of its last fetch.
type fetches struct {
	// number is that of the fill.
	number uint64
	result Fetched
	pause  time.Duration
	// unknown is the sum of the pauses since the Fetcher last knew the fill.
	unknown time.Duration
}

// fetch prepares a piece that was rejected for the fill with the given number to be sent again, or returns why it fails.
func (o *operation) fetch(ctx context.Context, p *piece, number uint64, last *fetches) error {
	h := o.handle
	r := &p.request
	p.sent = false
	h.settlePiece(p)
	p.claim = nil
	r.Seq = 0
	switch {
	case h.client.Fetcher == nil:
		return ErrUnfilled
	case last.number != number:
		*last = fetches{number: number}
	case last.result == FetchUnreadable, last.unknown >= unknownMax:
		return errUnreadable
	}

	h.client.free(o)
	o.delegate(ctx)
	if err := o.awaitFetch(ctx, r, last); err != nil || !mutates(r.Op) {
		return err
	}
	return o.take(ctx, r)
}

// awaitFetch fetches the blocks that r needs.
func (o *operation) awaitFetch(ctx context.Context, r *chunkwire.Request, last *fetches) error {
	h := o.handle
	if err := h.sleep(ctx, last.pause); err != nil {
		return err
	}
	last.unknown += last.pause
	last.pause = min(max(2*last.pause, fetchPauseMin), fetchPauseMax)

	alive, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-h.lost:
			cancel()
		case <-alive.Done():
		}
	}()
	last.result = FetchDone
	for _, f := range h.needs(r, last.number) {
		last.result = max(last.result, h.client.Fetcher.Fetch(alive, f))
	}
	if last.result != FetchUnknown {
		last.unknown = 0
	}
	return h.cause(context.Cause(ctx))
}

// needs returns the blocks whose content a request depends on. A write depends only on those that it covers in part.
func (h *Handle) needs(r *chunkwire.Request, number uint64) (all []Fetch) {
	h.mu.Lock()
	begin := h.mu.placement.Offset(r.Chunk.Index, r.Offset)
	h.mu.Unlock()
	end := begin + int64(r.Length)
	blocks := func(from, to int64) Fetch {
		from -= from % layout.BlockSize
		return Fetch{h.volume, number, from, (to - from + layout.BlockSize - 1) / layout.BlockSize * layout.BlockSize}
	}

	head, tail := begin%layout.BlockSize != 0, end%layout.BlockSize != 0
	writes := r.Op == chunkwire.Write || r.Op == chunkwire.WriteZeroes
	if !writes || head && tail && r.Length <= edgesJoined {
		return []Fetch{blocks(begin, end)}
	}
	if head {
		all = append(all, blocks(begin, begin+1))
	}
	if tail {
		all = append(all, blocks(end-1, end))
	}
	return all
}
