package chunkserver

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/throttle"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// versionReadMax limits one read of a version, in bytes.
	versionReadMax = 4 << 20
	// versionCalls limits the calls that run concurrently.
	versionCalls = 2
	// Under host load, a call pauses for versionPauseFactor times its duration, up to versionPauseMax.
	versionPauseFactor = 9
	versionPauseMax    = 500 * time.Millisecond
	// versionRepairs bounds the damaged blocks that one call repairs.
	versionRepairs = 16
)

// versionService serves the Versions service of api/chunk/v1.
type versionService struct {
	chunkv1.UnimplementedVersionsServer
	p     *parts
	turns chan struct{}
	yield *throttle.Throttle
}

func newVersionService(p *parts) *versionService {
	return &versionService{p: p, turns: make(chan struct{}, versionCalls), yield: throttle.New(versionPauseFactor)}
}

// ReadVersion implements chunkv1.VersionsServer.
func (v *versionService) ReadVersion(ctx context.Context, q *chunkv1.ReadVersionRequest) (*chunkv1.ReadVersionReply, error) {
	if n := q.GetLength(); n == 0 || n > versionReadMax || (n|q.GetOffset())%layout.BlockSize != 0 {
		return nil, status.Errorf(codes.InvalidArgument, "%d bytes at %d", n, q.GetOffset())
	}
	out := &chunkv1.ReadVersionReply{}
	ch := layout.ChunkID{Volume: layout.VolumeID(q.GetVolume()), Index: q.GetChunk()}
	took, err := v.run(ctx, q.GetCopyset(), func(h blockstore.History) (err error) {
		out.Data = *versionBuffers.Get(int(q.GetLength())) // serverCodec returns it
		out.Crcs, err = h.Read(q.GetVersion(), ch, q.GetOffset(), out.Data, nil)
		return err
	})
	if err == nil && !q.GetPaced() {
		v.pause(ctx, took)
	}
	return out, err
}

// Pace implements chunkv1.VersionsServer.
func (v *versionService) Pace(context.Context, *chunkv1.PaceRequest) (*chunkv1.PaceReply, error) {
	return &chunkv1.PaceReply{LoadPercent: v.p.pace.load.percent(time.Now())}, nil
}

// DiffVersions implements chunkv1.VersionsServer.
func (v *versionService) DiffVersions(ctx context.Context, q *chunkv1.DiffVersionsRequest) (*chunkv1.DiffVersionsReply, error) {
	out := &chunkv1.DiffVersionsReply{}
	step := blockstore.Comparison{
		From: q.GetFrom(), To: q.GetTo(), First: layout.ChunkID{Volume: layout.VolumeID(q.GetVolume()), Index: q.GetFirst()},
		Least: q.GetLeast(), End: cmp.Or(q.GetEnd(), blockstore.NoChunk), Intact: v.movesSalvaged(ctx, q),
	}
	diff := func(h blockstore.History) ([]blockstore.Change, uint32, error) { return h.Compare(step) }
	if v.inherits(ctx, q) {
		diff = func(h blockstore.History) ([]blockstore.Change, uint32, error) {
			return h.Inherited(layout.ChunkID{Volume: layout.VolumeID(q.GetInheritor()), Index: q.GetFirst()}, q.GetLeast())
		}
	}
	took, err := v.run(ctx, q.GetCopyset(), func(h blockstore.History) error {
		changes, next, err := diff(h)
		out.Changes = changedBlocks(changes)
		out.Next = next
		return err
	})
	if err == nil && !q.GetPaced() {
		v.pause(ctx, took)
	}
	return out, err
}

// changedBlocks converts changes to their messages.
func changedBlocks(changes []blockstore.Change) (out []*chunkv1.ChangedBlocks) {
	for _, c := range changes {
		out = append(out, &chunkv1.ChangedBlocks{Chunk: c.Chunk, Offset: c.Offset, Length: c.Length, Allocated: c.Allocated, Lost: c.Lost})
	}
	return out
}

// movesSalvaged reports whether the request is that of a move, for a volume with a lost base. The move has copied the
// version "from", which it could not have done with a lost block.
func (v *versionService) movesSalvaged(ctx context.Context, q *chunkv1.DiffVersionsRequest) bool {
	id := layout.VolumeID(q.GetVolume())
	g := v.p.host.Group(layout.CopysetID(q.GetCopyset()))
	c, err := v.p.store.Copyset(layout.CopysetID(q.GetCopyset()))
	if g == nil || err != nil || !slices.ContainsFunc(c.History().Bases(id, q.GetTo()), layout.Base.Lost) {
		return false
	}
	found, _, err := g.Inspect(ctx, id, 1)
	if err != nil || len(found) == 0 || found[0].ID != id {
		return false
	}
	return slices.ContainsFunc(found[0].Versions, func(x copyset.VersionInfo) bool { return x.Number == q.GetTo() && x.Temporary })
}

// inherits reports whether the request names an inheritor whose OP_REBASE is the last one that this replica has applied.
// Between two of them a volume only stops inheriting blocks, so even a lagging replica then omits none that is still
// inherited. Before it, the volume's own blocks are those of an earlier content.
func (v *versionService) inherits(ctx context.Context, q *chunkv1.DiffVersionsRequest) bool {
	id := layout.VolumeID(q.GetInheritor())
	g := v.p.host.Group(layout.CopysetID(q.GetCopyset()))
	if id == 0 || q.GetFrom() != 0 || g == nil {
		return false
	}
	found, _, err := g.Inspect(ctx, id, 1)
	base := layout.Base{Volume: layout.VolumeID(q.GetVolume()), Version: q.GetTo()}
	return err == nil && len(found) > 0 && found[0].ID == id && found[0].Rebased == q.GetRebased() && found[0].Base == base
}

// CountVersions implements chunkv1.VersionsServer.
func (v *versionService) CountVersions(ctx context.Context, q *chunkv1.CountVersionsRequest) (*chunkv1.CountVersionsReply, error) {
	out := &chunkv1.CountVersionsReply{}
	err := v.work(ctx, q.GetCopyset(), func(h blockstore.History) error {
		counts, lifetimes, next, err := h.CountLifetimes(layout.ChunkID{Volume: layout.VolumeID(q.GetVolume()), Index: q.GetFirst()})
		for l, blocks := range lifetimes {
			out.Lifetimes = append(out.Lifetimes, &chunkv1.BlockLifetime{First: l.First, Last: l.Last, Bytes: uint64(blocks) * layout.BlockSize})
		}
		for _, c := range counts {
			out.Counts = append(out.Counts, &chunkv1.VersionCount{
				Version: c.Version, Used: uint64(c.Used) * layout.BlockSize, Unique: uint64(c.Unique) * layout.BlockSize,
			})
		}
		out.Next = next
		return err
	})
	return out, err
}

// work calls run, and then pauses in favor of host requests.
func (v *versionService) work(ctx context.Context, copyset uint64, f func(blockstore.History) error) error {
	took, err := v.run(ctx, copyset, f)
	if err == nil {
		v.pause(ctx, took)
	}
	return err
}

func (v *versionService) pause(ctx context.Context, took time.Duration) {
	_ = wait.Sleep(ctx, v.yield.Pause(time.Now(), took, versionPauseMax, scrubDisk{v.p}.Requests()))
}

// run calls f with a replica's versions, and retries it after repairing a damaged block. It returns how long f took.
func (v *versionService) run(ctx context.Context, copyset uint64, f func(blockstore.History) error) (time.Duration, error) {
	g := v.p.host.Group(layout.CopysetID(copyset))
	if g == nil {
		return 0, status.Errorf(codes.Unavailable, "copyset %d has no peer here", copyset)
	}
	select {
	case v.turns <- struct{}{}:
	case <-ctx.Done():
		return 0, status.FromContextError(ctx.Err()).Err()
	}
	began := time.Now()
	err := g.History(f)
	took := time.Since(began)
	<-v.turns
	var damaged *blockstore.ChecksumError
	for try := 0; try < versionRepairs && errors.As(err, &damaged) && v.p.host.Repair(ctx, g, damaged) == nil; try++ {
		err = g.History(f)
	}
	switch {
	case errors.Is(err, blockstore.ErrNoVersion):
		return 0, status.Error(codes.NotFound, err.Error())
	case errors.Is(err, blockstore.ErrLost):
		return 0, status.Error(codes.FailedPrecondition, err.Error())
	case errors.As(err, &damaged):
		return 0, status.Error(codes.DataLoss, err.Error())
	case err != nil:
		return 0, status.Error(codes.Unavailable, err.Error())
	}
	return took, nil
}
