package metaserver

import (
	"context"
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/chunkstatus"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// copysetClient is a Raiser that sends requests to the leaders of copysets.
type copysetClient struct{ r *termRouter }

func (r copysetClient) RaiseAccess(
	ctx context.Context, c layout.CopysetID, v layout.VolumeID, gen layout.AccessGeneration,
) (layout.AccessGeneration, error) {
	q := &chunkwire.Request{Op: chunkwire.RaiseAccess, Copyset: c, Chunk: layout.ChunkID{Volume: v}, AccessGeneration: gen}
	resp, err := r.r.Do(ctx, q, nil)
	if err == nil && resp.Status == chunkwire.StaleAccess { // the copyset has deleted the volume
		return resp.AccessGeneration, nil
	}
	return max(gen, resp.AccessGeneration), outcome(q, &resp, err)
}

func (r copysetClient) DeleteVolume(ctx context.Context, c layout.CopysetID, v layout.VolumeID) error {
	q := &chunkwire.Request{Op: chunkwire.DeleteVolume, Copyset: c, Chunk: layout.ChunkID{Volume: v}, AccessGeneration: layout.DeletedAccess}
	resp, err := r.r.Do(ctx, q, nil)
	return outcome(q, &resp, err)
}

func outcome(q *chunkwire.Request, resp *chunkwire.Result, err error) error {
	if err != nil || resp.Status == chunkwire.OK {
		return err
	}
	return chunkstatus.Error(q.Copyset, resp)
}

var errNoCopysets = errors.New("this metaserver has no connection to the copysets")

// cutOps maps the steps of a write barrier to requests.
var cutOps = map[cut.Step]chunkwire.Op{cut.Hold: chunkwire.Hold, cut.Keep: chunkwire.Keep, cut.Drop: chunkwire.Drop}

// Step implements snapshots.Copysets.
func (r copysetClient) Step(ctx context.Context, c layout.CopysetID, step cut.Step, n uint64, volumes []layout.VolumeID) error {
	if r.r == nil {
		return errNoCopysets
	}
	if step == cut.Wake {
		_, err := r.RaiseAccess(ctx, c, volumes[0], 0)
		return err
	}
	q := &chunkwire.Request{Op: cutOps[step], Copyset: c, Seq: layout.Seq(n), Data: cut.Volumes(volumes)}
	switch resp, err := r.r.Do(ctx, q, nil); {
	case err != nil || resp.Status != chunkwire.StaleCut:
		return outcome(q, &resp, err)
	case step == cut.Hold:
		return &snapshots.UsedError{Last: resp.Cut}
	}
	return snapshots.ErrNoVersion
}

// send sends a request of a clone, a rollback or an import.
func (r copysetClient) send(ctx context.Context, q *chunkwire.Request) error {
	if r.r == nil {
		return errNoCopysets
	}
	resp, err := r.r.Do(ctx, q, nil)
	switch {
	case err != nil:
	case resp.Status == chunkwire.StaleCut:
		return snapshots.ErrNoVersion
	case resp.Status == chunkwire.Forgotten:
		return snapshots.ErrStaleWrite
	case resp.Status == chunkwire.NoSpace:
		return snapshots.ErrNoSpace
	case resp.Status == chunkwire.Checksum:
		return fmt.Errorf("a block is damaged on all replicas, see ashlar chunkserver scrub: %s", resp.Message)
	}
	return outcome(q, &resp, err)
}

// Rebase implements snapshots.CloneCopysets.
func (r copysetClient) Rebase(ctx context.Context, c layout.CopysetID, v layout.VolumeID, n uint64, base layout.Base) error {
	return r.send(ctx, &chunkwire.Request{Op: chunkwire.Rebase, Copyset: c, Chunk: layout.ChunkID{Volume: v}, Seq: layout.Seq(n), Data: cut.Base(base)})
}

// Salvage implements snapshots.CloneCopysets.
func (r copysetClient) Salvage(ctx context.Context, c layout.CopysetID, salvage uint64, s snapshots.SalvageStep) error {
	q := &chunkwire.Request{Copyset: c, Seq: layout.Seq(s.Number), Fence: layout.Fence{Epoch: layout.Epoch(salvage)}}
	switch {
	case s.Cut != 0:
		q.Op = cutOps[s.Cut]
		q.Data = cut.Volumes([]layout.VolumeID{s.Volume})
	case s.Base.Lost():
		q.Op = chunkwire.Lose
		q.Chunk.Volume = s.Volume
		q.Data = cut.Base(s.Base)
	default:
		q.Op = chunkwire.Rebase
		q.Chunk.Volume = s.Volume
		q.Data = cut.Base(s.Base)
	}
	return r.send(ctx, q)
}

// Detach implements snapshots.CloneCopysets.
func (r copysetClient) Detach(ctx context.Context, c layout.CopysetID, v layout.VolumeID, n uint64) error {
	return r.send(ctx, &chunkwire.Request{Op: chunkwire.Detach, Copyset: c, Chunk: layout.ChunkID{Volume: v}, Seq: layout.Seq(n)})
}

// Fill implements snapshots.CloneCopysets.
func (r copysetClient) Fill(ctx context.Context, e layout.Extent) error {
	return r.send(ctx, &chunkwire.Request{Op: chunkwire.Fill, Copyset: e.Copyset, Chunk: e.Chunk, Offset: e.Offset, Length: e.Length})
}

// Write implements snapshots.CloneCopysets.
func (r copysetClient) Write(ctx context.Context, w *snapshots.ChunkWrite) error {
	op := chunkwire.Write
	switch {
	case w.Data != nil:
	case (w.Offset|w.Length)%layout.BlockSize == 0:
		op = chunkwire.Discard // unlike WriteZeroes it works on a full disk
	default:
		op = chunkwire.WriteZeroes
	}
	return r.send(ctx, &chunkwire.Request{
		Op: op, Copyset: w.Copyset, Chunk: w.Chunk, Offset: w.Offset, Length: w.Length, Data: w.Data, CRCs: w.CRCs,
		Initiator: w.Initiator, Fence: layout.Fence{Epoch: w.Epoch}, AccessGeneration: w.Access, Seq: w.Seq, LowWater: w.LowWater,
	})
}
