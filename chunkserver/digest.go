package chunkserver

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/digest"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// compareTimeout limits the wait for a digest entry.
const compareTimeout = 10 * time.Second

// errNotLeading means that this chunkserver is not the copyset's leader.
var errNotLeading = errors.New("chunkserver: not the copyset's leader")

// reply receives the reply to one proposal.
type reply chan multiraft.Reply

// Done implements multiraft.Waiter.
func (r reply) Done(v multiraft.Reply) { r <- v }

// compare makes every replica of a copyset led by this chunkserver compute a digest, and returns once the digest entry
// is applied locally. It enforces the minimum interval between digests. It returns errNotLeading, multiraft.ErrNoGroup,
// or the reason why the group rejected the entry.
func (p *parts) compare(ctx context.Context, id layout.CopysetID) error {
	g := p.host.Group(id)
	switch {
	case g == nil:
		return multiraft.ErrNoGroup
	case !g.Leading():
		return errNotLeading
	}
	if err := p.digests.Await(ctx, id); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	done := make(reply, 1)
	g.Propose(&copyset.Command{Op: copyset.OpDigest}, done)
	select {
	case r := <-done:
		switch {
		case r.Status == multiraft.NotLeader:
			return errNotLeading
		case r.Status != multiraft.Done || r.Outcome.Code != copyset.OK:
			return errors.Join(fmt.Errorf("chunkserver: copyset %d cannot compute a digest now", id), r.Err)
		}
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Compare implements scrub.Disk. Only the leader starts a comparison.
func (d scrubDisk) Compare(ctx context.Context, id layout.CopysetID) error {
	err := d.p.compare(ctx, id)
	if errors.Is(err, errNotLeading) || errors.Is(err, multiraft.ErrNoGroup) {
		return nil
	}
	return err
}

// Digest implements chunkv1.ScrubServer.
func (v *scrubService) Digest(ctx context.Context, r *chunkv1.DigestRequest) (*chunkv1.DigestReply, error) {
	if err := v.checkID(r.GetChunkserver()); err != nil {
		return nil, err
	}
	id := layout.CopysetID(r.GetCopyset())
	if r.GetStart() {
		err := v.ready()
		if err != nil {
			return nil, status.Error(codes.Unavailable, err.Error())
		}
		switch err = v.compare(ctx, id); {
		case errors.Is(err, multiraft.ErrNoGroup):
			return nil, status.Errorf(codes.NotFound, "chunkserver %d has no replica of copyset %d", v.self, id)
		case errors.Is(err, errNotLeading):
			return nil, status.Errorf(codes.FailedPrecondition, "chunkserver %d does not lead copyset %d", v.self, id)
		case err != nil:
			return nil, status.Error(codes.Unavailable, err.Error())
		}
	}
	last, asked := v.digests.Last(id)
	if asked == 0 {
		return nil, status.Errorf(codes.NotFound, "chunkserver %d has no digest of copyset %d since it started", v.self, id)
	}
	return digestReply(last, asked), nil
}

func digestReply(d *digest.Result, asked uint64) *chunkv1.DigestReply {
	out := &chunkv1.DigestReply{Asked: asked}
	if d == nil {
		return out
	}
	out.Peer = uint64(d.Peer)
	out.Index = d.Index
	out.Format = d.Format
	out.Sum = d.Sum[:]
	out.State = d.State[:]
	out.EndedUnixMs = unixMs(d.Ended)
	out.Blocks = d.Blocks
	out.TookUs = uint64(d.Took.Microseconds())
	out.Chunks = make([]*chunkv1.ChunkDigest, 0, len(d.Chunks))
	for _, c := range d.Chunks {
		out.Chunks = append(out.Chunks, &chunkv1.ChunkDigest{
			Volume: uint64(c.ID.Volume), Chunk: c.ID.Index, Blocks: c.Blocks, Sum: binary.LittleEndian.Uint64(c.Sum[:]),
		})
	}
	return out
}

// digestMetrics returns the digest counters.
func digestMetrics(c *digest.Counters, counter func(name, help string, f func() float64) prometheus.Collector) []prometheus.Collector {
	return []prometheus.Collector{
		counter("digests_total", "Replica digests computed for comparison with other replicas.",
			func() float64 { return float64(c.Computed.Load()) }),
		counter("digest_blocks_total", "Blocks whose checksums were included in replica digests.", func() float64 { return float64(c.Blocks.Load()) }),
		counter("digest_seconds_total", "Time spent computing replica digests, in seconds.", func() float64 { return float64(c.Nanos.Load()) / 1e9 }),
		counter("digests_dropped_total", "Replica digests dropped because the queue was full or an extent map was unreadable.",
			func() float64 { return float64(c.Dropped.Load()) }),
	}
}
