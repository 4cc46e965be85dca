package snapshots

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// A count stays valid for goodShare times as long as it took, but for at most goodMax.
	goodShare = 20
	goodMax   = 10 * time.Minute
	// countConcurrency is the number of volumes that are counted at a time.
	countConcurrency = 4
)

// Space is the space usage of a version, in bytes before replication.
type Space struct{ Used, Unique uint64 }

// Existing returns the records of a volume that are not being deleted, sorted by cut. The caller holds the turn or the
// lock.
func (s *Snapshots) Existing(id layout.VolumeID) []*Record {
	return slices.DeleteFunc(slices.Clone(s.of(id)), func(r *Record) bool { return r.State == Deleting })
}

// Content is the number that stands for the current content among the versions of a volume.
const Content = ^uint64(0)

// Lifetime is the range of versions that have a block. Last may be Content.
type Lifetime struct{ First, Last uint64 }

// count adds the space usage of the versions in a volume's copysets to sum. m is the placement of the volume. A replica
// that lacks one of the known versions is lagging, so another one is tried.
func (r *Replicas) count(ctx context.Context, m *layout.Map, known []Version, sum *SpaceCount) error {
	copysets := m.Copysets()
	due := map[layout.CopysetID]uint64{}
	for _, v := range known {
		for _, c := range v.Map.Copysets() {
			due[c] = max(due[c], v.Cut)
		}
	}
	var mu sync.Mutex
	return replicas.Parallel(ctx, len(copysets), func(ctx context.Context, i int) error {
		for first := uint32(0); first != replicas.NoChunk; {
			err := r.ask(ctx, copysets[i], func(ctx context.Context, c chunkv1.VersionsClient) error {
				a, err := c.CountVersions(ctx, &chunkv1.CountVersionsRequest{Copyset: uint64(copysets[i]), Volume: uint64(m.CopyID()), First: first})
				n := due[copysets[i]]
				switch {
				case err != nil:
					return err
				case a.GetNext() <= first:
					return replicas.BadReply("the next chunk is %d", a.GetNext())
				case n != 0 && !slices.ContainsFunc(a.GetCounts(), func(c *chunkv1.VersionCount) bool { return c.GetVersion() == n }):
					return status.Errorf(codes.NotFound, "there is no version %d", n)
				}
				mu.Lock()
				defer mu.Unlock()
				for _, c := range a.GetCounts() {
					s := sum.Space[c.GetVersion()]
					sum.Space[c.GetVersion()] = Space{s.Used + c.GetUsed(), s.Unique + c.GetUnique()}
				}
				for _, l := range a.GetLifetimes() {
					sum.Lifetimes[Lifetime{l.GetFirst(), l.GetLast()}] += l.GetBytes()
				}
				first = a.GetNext()
				return nil
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// SpaceCount is the result of a count.
type SpaceCount struct {
	Space map[uint64]Space
	// Lifetimes divides up the bytes of all versions.
	Lifetimes map[Lifetime]uint64
	Err       error
	// At is when the count finished, or zero if none has.
	At   time.Time
	took time.Duration
	cuts []uint64
}

// Freed returns the space that deleting some versions frees at least. If deleted is true for Content, the current content
// is deleted too. content is its size.
func (c *SpaceCount) Freed(deleted func(version uint64) bool, content uint64) (bytes uint64) {
	staying := slices.DeleteFunc(append(slices.Sorted(maps.Keys(c.Space)), Content), deleted)
	for l, n := range c.Lifetimes {
		if l.Last == Content {
			content -= min(n, content)
		}
		if i, _ := slices.BinarySearch(staying, l.First); i == len(staying) || staying[i] > l.Last {
			bytes += n
		}
	}
	if deleted(Content) {
		bytes += content // what no version has
	}
	return bytes
}

// SpaceCounter counts in the background and caches the results, because a large volume takes longer than a call may.
type SpaceCounter struct {
	replicas *Replicas
	start    chan func(context.Context)
	mu       struct {
		sync.Mutex
		last    map[layout.VolumeID]SpaceCount
		running map[layout.VolumeID]chan struct{}
	}
}

// NewSpaceCounter returns a SpaceCounter that counts while Run runs.
func NewSpaceCounter(r *Replicas) *SpaceCounter {
	c := &SpaceCounter{replicas: r, start: make(chan func(context.Context))}
	c.mu.last = map[layout.VolumeID]SpaceCount{}
	c.mu.running = map[layout.VolumeID]chan struct{}{}
	return c
}

// Run counts until ctx is done.
func (c *SpaceCounter) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	for range countConcurrency {
		wg.Go(func() {
			for {
				select {
				case f := <-c.start:
					f(ctx)
				case <-ctx.Done():
					return
				}
			}
		})
	}
	wg.Wait()
	return ctx.Err()
}

// Count returns the space usage of a volume's versions; see Replicas.count. It counts again unless the last count
// covers the same versions and is recent enough. If ctx is done first, it returns the last count and good is false.
func (c *SpaceCounter) Count(ctx context.Context, m *layout.Map, known []Version) (last SpaceCount, good bool) {
	var cuts []uint64
	for _, v := range known {
		cuts = append(cuts, v.Cut)
	}
	for asked := time.Now(); ; {
		c.mu.Lock()
		last := c.mu.last[m.CopyID()]
		done := c.mu.running[m.CopyID()]
		good = slices.Equal(last.cuts, cuts) && (!last.At.Before(asked) || last.Err == nil && time.Since(last.At) < min(goodShare*last.took, goodMax))
		var start chan func(context.Context)
		if !good && done == nil {
			start = c.start
		}
		c.mu.Unlock()
		if good {
			return last, true
		}
		begun := make(chan struct{})
		select {
		case start <- func(ctx context.Context) { c.count(ctx, m, known, cuts, begun) }:
			<-begun
		case <-done:
		case <-ctx.Done():
			return last, false
		}
	}
}

// count counts a volume, unless it is already being counted. It closes begun once a count is running.
func (c *SpaceCounter) count(ctx context.Context, m *layout.Map, known []Version, cuts []uint64, begun chan struct{}) {
	c.mu.Lock()
	other := c.mu.running[m.CopyID()] != nil
	done := make(chan struct{})
	if !other {
		c.mu.running[m.CopyID()] = done
	}
	c.mu.Unlock()
	close(begun)
	if other {
		return
	}
	began := time.Now()
	sum := SpaceCount{Space: map[uint64]Space{}, Lifetimes: map[Lifetime]uint64{}, cuts: cuts}
	sum.Err = c.replicas.count(ctx, m, known, &sum)
	sum.At = time.Now()
	sum.took = time.Since(began)
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.mu.last, func(_ layout.VolumeID, old SpaceCount) bool { return time.Since(old.At) > 2*goodMax })
	c.mu.last[m.CopyID()] = sum
	delete(c.mu.running, m.CopyID())
	close(done)
}
