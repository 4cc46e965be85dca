package fill

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	workerv1 "github.com/ashlar-storage/ashlar/api/worker/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// noise is a snapshot of some size whose blocks all have data that cannot be compressed.
type noise int64

var noiseData = sync.OnceValue(func() []byte {
	data := make([]byte, ReadMax)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data) // it never fails
	return data
})

func (n noise) Size() int64 { return int64(n) }

func (n noise) Changes(_ context.Context, _ volumeio.Snapshot, offset, length int64, f func(volumeio.Range) error) error {
	return f(volumeio.Range{Offset: offset, Length: min(length, int64(n)-offset), Data: true})
}

func (noise) Read(_ context.Context, _ int64, data []byte, crcs []uint32) error {
	copy(data, noiseData())
	layout.AppendCRCs(crcs[:0], data, 0)
	return nil
}

// slowVolume stays unfilled, and is slower than its source, so that all buffers are in use.
type slowVolume struct{ written *atomic.Int64 }

func (v slowVolume) Write(ctx context.Context, _ int64, data []byte, _ []uint32) error {
	v.written.Add(int64(len(data)))
	return wait.Sleep(ctx, 200*time.Millisecond)
}

func (slowVolume) Zero(context.Context, int64, int64) error { return nil }
func (slowVolume) Locate(context.Context) error             { return nil }

func (slowVolume) Unfilled(_ context.Context, offset, length int64, f func(volumeio.Range) error) error {
	return f(volumeio.Range{Offset: offset, Length: length})
}

// backupOfNoise stores a backup in a directory, and returns a function that opens it.
func backupOfNoise(b *testing.B, size int64) func() Source {
	b.Helper()
	check := func(err error) {
		if err != nil {
			b.Fatal(err)
		}
	}
	dir, err := bucket.Open(bucket.Config{URL: b.TempDir()})
	check(err)
	r, err := repository.Open(b.Context(), dir, repository.Options{Pool: repository.NewPool(repository.MemoryDefault), Create: true})
	check(err)
	spec := repository.BackupSpec{Snapshot: noise(size), Backup: repository.Backup{Cluster: "aa", Family: "bb", ID: "20260101-000001-abcdef", Size: size}}
	plan, err := r.PlanBackup(b.Context(), spec)
	check(err)
	result, err := r.BackupSlice(b.Context(), spec, plan.State, 0, nil)
	check(err)
	_, err = r.FinishBackup(b.Context(), spec, plan.State, map[uint32][]byte{0: result})
	check(err)
	return func() Source {
		return &Backup{
			Spec:    repository.RangedSpec{Backup: spec.Backup.Ref, Size: size, Admit: func(context.Context, int) error { return nil }},
			Open:    func(context.Context) (*repository.Repository, error) { return r, nil },
			Observe: func(ctx context.Context) context.Context { return ctx },
		}
	}
}

func liveHeap() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc + stats.StackInuse)
}

// BenchmarkHeap reports the peak of the live heap and the stacks while passes run, and four hosts per volume read at random. Each
// iteration is one sample. Run it with -benchtime 40x.
func BenchmarkHeap(b *testing.B) {
	for _, kind := range []struct {
		name string
		size int64
		open func() Source
	}{
		{"snapshot", 1 << 40, func() Source { return FromSnapshot(noise(1 << 40)) }},
		{"backup", 256 * mib, backupOfNoise(b, 256*mib)},
	} {
		for _, fills := range []uint64{1, 10, 100} {
			b.Run(fmt.Sprintf("%s/fills=%d", kind.name, fills), func(b *testing.B) { measureHeap(b, fills, kind.size, kind.open) })
		}
	}
}

func measureHeap(b *testing.B, fills uint64, size int64, open func() Source) {
	runtime.GC() // the second one empties the pools of the last run
	base := liveHeap()
	var written atomic.Int64
	s := New(Options{Log: zap.NewNop(), Text: testText, Open: func(*metav1.FillSpec, Hooks) (Source, Target, error) {
		return open(), slowVolume{&written}, nil
	}})
	defer s.Close()
	var specs []*metav1.FillSpec
	for volume := range fills {
		specs = append(specs, &metav1.FillSpec{Volume: volume, Pass: volume + 1, Target: &metav1.VolumeVersion{Size: uint64(size)}})
	}
	s.Update(specs)
	var hosts sync.WaitGroup
	defer hosts.Wait()
	ctx, cancel := context.WithCancel(b.Context())
	defer cancel()
	for host := range 4 * fills {
		hosts.Go(func() {
			for ctx.Err() == nil {
				q := &workerv1.FetchRequest{Volume: host / 4, Offset: rand.Uint64N(uint64(size/mib)) * mib, Length: blockSize << rand.IntN(9)}
				if _, err := s.Fetch(ctx, q); err != nil && ctx.Err() == nil {
					b.Error(err)
				}
			}
		})
	}
	var peak int64
	for b.Loop() {
		time.Sleep(100 * time.Millisecond)
		peak = max(peak, liveHeap()-base)
	}
	b.ReportMetric(float64(peak)/mib, "peak-MiB")
	b.ReportMetric(float64(written.Load())/mib/b.Elapsed().Seconds(), "MiB/s")
	b.ReportMetric(0, "ns/op")
}
