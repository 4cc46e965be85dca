package direct

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

var plaintext = grpc.WithTransportCredentials(insecure.NewCredentials())

// striped returns a volume of up to 96 blocks. Beyond 64 blocks it has a second range, with a copyset of its own.
func striped(size int64) *layout.Map {
	m := &layout.Map{
		Volume: 1, Size: size, ChunkSize: 8 * block, StripeUnit: 2 * block, StripeCount: 2,
		Ranges: []layout.Range{{Chunks: 8, Copysets: []layout.CopysetID{1, 2, 3}}, {First: 8, Chunks: 4, Copysets: []layout.CopysetID{4, 1}}},
	}
	if size <= 64*block {
		m.Ranges = m.Ranges[:1]
	}
	return m
}

func plain(size int64) *layout.Map {
	const chunk = 16 << 20
	return &layout.Map{
		Volume: 1, Size: size, ChunkSize: chunk, StripeUnit: chunk, StripeCount: 1,
		Ranges: []layout.Range{{Chunks: uint32(size / chunk), Copysets: []layout.CopysetID{2, 4, 6}}},
	}
}

func read(t *testing.T, s *Snapshot, offset, length int64) ([]byte, error) {
	t.Helper()
	data := bytes.Repeat([]byte{0xee}, int(length))
	crcs := make([]uint32, length/block)
	err := s.Read(t.Context(), offset, data, crcs)
	if err == nil && layout.VerifyBlocks(data, crcs) >= 0 {
		t.Errorf("wrong checksums for %d bytes at %d", length, offset)
	}
	return data, err
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// image is a snapshot with its expected bytes, padded to whole blocks.
type image struct {
	*Snapshot
	want []byte
}

// randomImages returns snapshots of different sizes that share most of their blocks.
func randomImages(t *testing.T, w *world, rng *rand.Rand) (images []image) {
	t.Helper()
	values := make([]byte, 96)
	for _, size := range []int64{21*block + 512, 21*block + 1024, 32 * block, 64 * block, 64 * block, 90*block + 512} {
		for range 30 {
			values[rng.IntN(len(values))] = byte(rng.IntN(3))
		}
		blocks := map[int64]byte{}
		want := make([]byte, replicas.WholeBlocks(size))
		for i := int64(0); i*block < size; i++ {
			if values[i] != 0 {
				blocks[i] = values[i]
				copy(want[i*block:size], bytes.Repeat(values[i:i+1], block))
			}
		}
		images = append(images, image{w.snapshot(t, striped(size), blocks), want})
	}
	return images
}

// TestChanges: copying the changes turns any snapshot into any other, whichever is older or larger, in any slices.
func TestChanges(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		rng := rand.New(rand.NewPCG(1, 1))
		images := randomImages(t, w, rng)
		for i, to := range images {
			for k, from := range append(images, image{}) {
				got := make([]byte, len(to.want))
				end := int64(0)
				step := (20 + rng.Int64N(80)) * block
				copy(got, from.want)
				for at := int64(0); at < to.Size()+step; at += step {
					must(t, to.Changes(t.Context(), from.Snapshot, at, step, func(r volumeio.Range) error {
						if r.Offset < max(at, end) || r.Length <= 0 || r.Offset+r.Length > at+step || i == k {
							t.Errorf("from %d to %d: %+v after %d, in the slice at %d", k, i, r, end, at)
						}
						end = r.Offset + r.Length
						clear(got[r.Offset:end])
						if !r.Data {
							return nil
						}
						data, err := read(t, to.Snapshot, r.Offset, r.Length)
						copy(got[r.Offset:], data)
						return err
					}))
				}
				if !bytes.Equal(got, to.want) {
					t.Errorf("the changes from %d to %d are incomplete", k, i)
				}
			}
		}
	})
}

func TestSparseVolume(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const size = 1 << 40
		s := w.snapshot(t, plain(size), map[int64]byte{7: 1, size/block - 1: 2})
		found := 0
		must(t, s.Changes(t.Context(), nil, 0, size, func(volumeio.Range) error { found++; return nil }))
		if calls := w.server(1).diffs.Load(); found != 2 || calls != 6 {
			t.Errorf("%d ranges in %d calls, want 2 in 6", found, calls)
		}
	})
}

// TestSliceAsksItsCopysets: the cost of a slice does not grow with the number of the volume's copysets.
func TestSliceAsksItsCopysets(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		m := plain(1 << 30)
		chunk := int64(m.ChunkSize)
		s := w.snapshot(t, m, map[int64]byte{3 * chunk / block: 1, 5*chunk/block + 1: 2, 6 * chunk / block: 3})
		var found []int64
		must(t, s.Changes(t.Context(), nil, 5*chunk, chunk, func(r volumeio.Range) error { found = append(found, r.Offset); return nil }))
		if calls := w.server(1).diffs.Load(); len(found) != 1 || found[0] != 5*chunk+block || calls != 1 {
			t.Errorf("changes at %v in %d calls, want one change in one call", found, calls)
		}
		if end := w.server(1).end.Load(); end != 6 {
			t.Errorf("the replica may compare up to chunk %d, want 6", end)
		}
	})
}

func TestLostBlocks(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		s := w.snapshot(t, striped(64*block), map[int64]byte{4: 1, 5: lostBlock})
		var got []volumeio.Range
		must(t, s.Changes(t.Context(), s, 0, s.Size(), func(r volumeio.Range) error { got = append(got, r); return nil }))
		if len(got) != 1 || got[0] != (volumeio.Range{Offset: 5 * block, Length: block, Data: true, Lost: true}) {
			t.Errorf("%+v", got)
		}
		if _, err := read(t, s, 0, 8*block); !errors.Is(err, volumeio.ErrLost) {
			t.Errorf("%v, want ErrLost", err)
		}
	})
}

func TestReadUnderFaults(t *testing.T) {
	all := func(w *world, f func(*fakeServer)) { f(w.server(1)); f(w.server(2)); f(w.server(3)) }
	for name, c := range map[string]struct {
		fault func(*world)
		// from is the chunkserver that serves the reads, and within bounds the time for two.
		from   uint64
		within time.Duration
		want   string
	}{
		"healthy":       {func(*world) {}, 1, 0, ""},
		"one hangs":     {func(w *world) { w.server(1).hung.Store(true) }, 2, 4 * time.Second, ""},
		"two lag":       {func(w *world) { w.server(1).lags.Store(true); w.server(2).lags.Store(true) }, 3, 0, ""},
		"all moved":     {func(w *world) { w.set(func() { w.voters = []uint64{4} }) }, 4, 2 * time.Second, ""},
		"no metaserver": {func(w *world) { w.set(func() { w.noRoutes = true }); time.Sleep(time.Hour) }, 1, refreshTimeout, ""},
		"all lag briefly": {func(w *world) {
			all(w, func(s *fakeServer) { s.lags.Store(true) })
			time.AfterFunc(time.Second, func() { w.server(3).lags.Store(false) })
		}, 3, 3 * time.Second, ""},
		"deleted":  {func(w *world) { all(w, func(s *fakeServer) { s.lags.Store(true) }) }, 0, 10 * time.Second, volumeio.ErrGone.Error()},
		"all hang": {func(w *world) { all(w, func(s *fakeServer) { s.hung.Store(true) }) }, 0, 3 * time.Minute, "ashlar copyset show 2"},
		"the only survivor lags": {func(w *world) {
			all(w, func(s *fakeServer) { s.hung.Store(s.id != 1); s.lags.Store(true) })
		}, 0, 3 * time.Minute, "ashlar copyset show 2"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				s := w.snapshot(t, plain(16<<20), map[int64]byte{0: 9})
				must(t, w.locate(t.Context(), s.copysets, 0))
				c.fault(w)
				began := time.Now()
				for range 2 {
					data, err := read(t, s, 0, block)
					if c.want == "" && (err != nil || data[0] != 9) || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
						t.Errorf("%v, want %q", err, c.want)
					}
				}
				if took := time.Since(began); took > c.within || c.from != 0 && w.server(c.from).reads.Load() != 2 {
					t.Errorf("took %v, or chunkserver %d did not serve the reads", took, c.from)
				}
			})
		})
	}
}

// TestSlowIsNotHung: reads that queue for longer than the timeout of a silent chunkserver stay there.
func TestSlowIsNotHung(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		s := w.snapshot(t, plain(16<<20), nil)
		w.server(1).slow.Store(int64(400 * time.Millisecond))
		var g errgroup.Group
		for range 25 {
			g.Go(func() error { _, err := read(t, s, 0, block); return err })
		}
		if err := g.Wait(); err != nil || w.server(2).reads.Load() != 0 {
			t.Errorf("%v; %d reads went to another chunkserver", err, w.server(2).reads.Load())
		}
	})
}

func (w *world) destination(t *testing.T, m *layout.Map) *Destination {
	t.Helper()
	d, err := w.Destination(VersionMessage(m, 0), &metav1.WriteGrant{Initiator: uint64(layout.FirstBulkInitiator), Epoch: 5, AccessGeneration: 6})
	must(t, err)
	return d
}

func write(t *testing.T, d *Destination, offset int64, data []byte) error {
	t.Helper()
	return d.Write(t.Context(), offset, data, layout.AppendCRCs(nil, data, 0))
}

// TestWriteAndZero compares random writes with a model, while the leader hangs and the replicas move.
func TestWriteAndZero(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		m := striped(90*block + 512)
		rng := rand.New(rand.NewPCG(2, 2))
		d := w.destination(t, m)
		want := make([]byte, 91)
		for i := range 60 {
			switch i {
			case 20:
				w.server(3).hung.Store(true)
				w.set(func() { w.voters = []uint64{1, 3, 2} })
			case 40:
				w.set(func() { w.voters = []uint64{4} })
			}
			first := rng.IntN(len(want))
			part := want[first : first+1+rng.IntN(len(want)-first)]
			clear(part)
			if i%3 == 0 {
				must(t, d.Zero(t.Context(), int64(first)*block, int64(len(part))*block))
			} else {
				var data []byte
				for k := range part {
					part[k] = byte(1 + rng.IntN(200))
					data = append(data, bytes.Repeat(part[k:k+1], block)...)
				}
				must(t, write(t, d, int64(first)*block, data))
			}
			for k, value := range want {
				if e, _ := m.Locate(int64(k)*block, 1); w.volume[place{e.Chunk.Index, e.Offset}] != value {
					t.Fatalf("step %d: block %d is wrong", i, k)
				}
			}
		}
		seen := map[layout.Seq]bool{}
		for _, q := range w.requests {
			if c, _ := m.Copyset(q.Chunk.Index); c != q.Copyset || seen[q.Seq] || q.LowWater == 0 || q.LowWater > q.Seq || q.Fence.Epoch != 5 || q.AccessGeneration != 6 {
				t.Fatalf("%+v", q)
			}
			seen[q.Seq] = true
		}
	})
}

func TestWriteErrors(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		m := striped(64 * block)
		data := make([]byte, block)
		d := w.destination(t, m)
		for refusal, want := range map[chunkwire.Status]error{
			chunkwire.StaleAccess: volumeio.ErrFenced, chunkwire.StaleFence: volumeio.ErrFenced, chunkwire.NoSpace: ErrNoSpace, chunkwire.Busy: errNoQuorum,
			chunkwire.Forgotten: nil,
		} {
			next := d.mu.last + 1
			w.refuse = func(q *chunkwire.Request) chunkwire.Status {
				if q.Seq == next {
					return refusal
				}
				return chunkwire.OK
			}
			if err := write(t, d, 0, data); !errors.Is(err, want) {
				t.Errorf("status %d: %v, want %v", refusal, err, want)
			}
		}
		_, asHost := w.Destination(VersionMessage(m, 0), &metav1.WriteGrant{Initiator: 7})
		for name, err := range map[string]error{
			"a host's initiator id": asHost,
			"a wrong checksum":      d.Write(t.Context(), 0, data, []uint32{1}),
			"no checksum":           d.Write(t.Context(), 0, data, nil),
			"beyond the end":        write(t, d, 64*block, data),
			"part of a block":       d.Zero(t.Context(), 0, 512),
			"a negative offset":     d.Zero(t.Context(), -block, block),
		} {
			if !errors.Is(err, ErrInvalid) {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}
