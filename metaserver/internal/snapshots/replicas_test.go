package snapshots

import (
	"bytes"
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const block = layout.BlockSize

// striped has two ranges, and ends within a block.
var striped = &layout.Map{
	Volume: 1, Size: 90*block + 512, ChunkSize: 8 * block, StripeUnit: 2 * block, StripeCount: 2,
	Ranges: []layout.Range{{Chunks: 8, Copysets: []layout.CopysetID{1, 2, 3}}, {First: 8, Chunks: 4, Copysets: []layout.CopysetID{4}}},
}

// replica has version 7 of striped in all copysets. Each allocated block is filled with its number in the volume. It answers one chunk at a time.
type replica struct {
	chunkv1.UnimplementedVersionsServer
	allocated []bool
	// lags: it has no version yet. damages: its data wrong length or checksum.
	lags, damages bool
	counts        atomic.Int64
	// stale: copyset 2 stores a block of chunk 0, which lies in copyset 1. same: no block differs from an older version.
	stale, same bool
}

func (r *replica) ReadVersion(_ context.Context, q *chunkv1.ReadVersionRequest) (*chunkv1.ReadVersionReply, error) {
	if r.lags {
		return nil, status.Error(codes.NotFound, "no version")
	}
	out := &chunkv1.ReadVersionReply{}
	for off := q.GetOffset(); off < q.GetOffset()+q.GetLength(); off += block {
		out.Data = append(out.Data, bytes.Repeat([]byte{byte(striped.Offset(q.GetChunk(), off) / block)}, block)...)
	}
	out.Crcs = layout.AppendCRCs(nil, out.GetData(), 0)
	if r.damages {
		out.Data[7]++
	}
	return out, nil
}

func (r *replica) DiffVersions(_ context.Context, q *chunkv1.DiffVersionsRequest) (*chunkv1.DiffVersionsReply, error) {
	if q.GetCopyset() == 4 && q.GetFrom() != 0 { // the older version is of the first range only
		return nil, status.Error(codes.NotFound, "no version")
	}
	out := &chunkv1.DiffVersionsReply{Next: replicas.NoChunk}
	if r.stale && q.GetCopyset() == 2 && q.GetFirst() == 0 {
		out.Changes = []*chunkv1.ChangedBlocks{{Offset: block, Length: block, Allocated: true}}
	}
	if r.same && q.GetFrom() != 0 {
		return out, nil
	}
	for n, there := range r.allocated {
		e, _ := striped.Locate(int64(n)*block, 512)
		switch {
		case !there || uint64(e.Copyset) != q.GetCopyset() || e.Chunk.Index < q.GetFirst():
		case e.Chunk.Index < q.GetLeast()+uint32(q.GetCopyset()):
			out.Changes = append(out.Changes, &chunkv1.ChangedBlocks{Chunk: e.Chunk.Index, Offset: e.Offset, Length: block, Allocated: true})
		default:
			out.Next = min(out.Next, e.Chunk.Index)
		}
	}
	return out, nil
}

func (r *replica) CountVersions(_ context.Context, q *chunkv1.CountVersionsRequest) (*chunkv1.CountVersionsReply, error) {
	r.counts.Add(1)
	out := &chunkv1.CountVersionsReply{Next: replicas.NoChunk}
	if !r.lags {
		out.Counts = []*chunkv1.VersionCount{{Version: 7, Used: 10, Unique: 1}}
	}
	if q.GetFirst() == 0 {
		out.Next = 1
	}
	return out, nil
}

// serve returns Replicas that ask the replicas in this order.
func serve(t *testing.T, all ...*replica) *Replicas {
	t.Helper()
	var addresses []string
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	for _, r := range all {
		lis, err := network.Listen("127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		s := grpc.NewServer()
		chunkv1.RegisterVersionsServer(s, r)
		wg.Go(func() { _ = s.Serve(lis) })
		t.Cleanup(s.Stop)
		addresses = append(addresses, lis.Addr().String())
	}
	r := NewReplicas(nil, func(layout.CopysetID) []string { return addresses })
	t.Cleanup(r.Close)
	return r
}

// TestDiff: the pages have each changed block once and in order, however far each copyset has come.
func TestDiff(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		older := *striped
		older.Ranges = older.Ranges[:1]
		for seed := range uint64(12) {
			rng := rand.New(rand.NewPCG(seed, 0))
			want := make([]bool, 91)
			for i := range want {
				want[i] = rng.Uint64N(12) <= seed
			}
			r := serve(t, &replica{allocated: want})
			got := make([]bool, len(want))
			end := int64(0)
			for at := int64(0); at < striped.Size; {
				changes, next, err := r.Diff(t.Context(), Version{Cut: 3, Map: &older}, Version{Cut: 7, Map: striped}, at)
				if err != nil || next <= at {
					t.Fatalf("seed %d at %d: next %d, %v", seed, at, next, err)
				}
				for _, c := range changes {
					if c.Offset < max(at, end) || c.Offset+c.Length > next {
						t.Fatalf("seed %d: %+v behind %d, in the page from %d to %d", seed, c, end, at, next)
					}
					for end = c.Offset; end < c.Offset+c.Length; end += block {
						got[end/block] = true
					}
				}
				at = next
			}
			if !slices.Equal(got, want) {
				t.Errorf("seed %d: %v, want %v", seed, got, want)
			}
		}
	})
}

// TestDiffAfterRestore: a chunk that the placement has elsewhere does not count, nor do blocks beyond the size of the older version.
func TestDiffAfterRestore(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := serve(t, &replica{allocated: []bool{true, false, false, true}, stale: true, same: true})
		smaller := *striped
		smaller.Size = 2 * block
		for from, want := range map[Version][]Range{{}: {{Length: block, Data: true}, {Offset: 3 * block, Length: block, Data: true}}, {Cut: 3, Map: &smaller}: {{Offset: 3 * block, Length: block, Data: true}}} {
			if got, _, err := r.Diff(t.Context(), from, Version{Cut: 7, Map: striped}, 0); err != nil || !slices.Equal(got, want) {
				t.Errorf("from version %d: %v, %v; want %v", from.Cut, got, err, want)
			}
		}
	})
}

// TestRead: a replica that lags, or whose data wrong length or checksum, is passed over.
func TestRead(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := serve(t, &replica{lags: true}, &replica{damages: true}, &replica{})
		data, crcs, err := r.Read(t.Context(), striped, 7, []Range{{Offset: block, Length: 4 * block}, {Offset: 90 * block, Length: 512}})
		if err != nil || len(data) != 5*block || layout.VerifyBlocks(data, crcs) >= 0 {
			t.Fatal(len(data), err)
		}
		for i, want := range []byte{1, 2, 3, 4, 90} {
			if data[i*block+7] != want {
				t.Errorf("block %d has %d, want %d", i, data[i*block+7], want)
			}
		}
		for _, c := range []Range{{Offset: 512, Length: 512}, {Offset: 91 * block, Length: 1}, {Length: -1}, {Offset: -block, Length: block}, {Length: 1 << 62}} {
			if _, _, err := r.Read(t.Context(), striped, 7, []Range{c}); err == nil || !strings.Contains(err.Error(), "cannot read") {
				t.Errorf("%+v: %v", c, err)
			}
		}
		for want, bad := range map[string]*replica{"do not have the snapshot": {lags: true}, "wrong length or checksum": {damages: true}} {
			if _, _, err := serve(t, bad).Read(t.Context(), striped, 7, []Range{{Length: block}}); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%v, want %q", err, want)
			}
		}
	})
}

// TestCounter: a count adds the steps of all copysets, and is made anew for other snapshots.
func TestCounter(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		good := &replica{}
		c := NewSpaceCounter(serve(t, &replica{lags: true}, good))
		var wg sync.WaitGroup
		t.Cleanup(wg.Wait)
		wg.Go(func() { _ = c.Run(t.Context()) })
		known := []Version{{Cut: 7, Map: striped}}
		for _, known := range [][]Version{known, append(known, Version{Cut: 3, Map: striped})} {
			before := good.counts.Load()
			if got, ok := c.Count(t.Context(), striped, known); !ok || got.Err != nil || got.Space[7] != (Space{80, 8}) || good.counts.Load() != before+8 {
				t.Errorf("%+v, %v, %d calls", got, ok, good.counts.Load()-before)
			}
		}
	})
}
