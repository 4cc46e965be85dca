package chunkclient

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// neighbours is a host with large writes beside one with small writes to volume 1.
type neighbours struct {
	largeVolume            layout.VolumeID
	largeDepth, smallDepth int
	// think is the pause between two small writes. fast gives them a disk of their own.
	think time.Duration
	fast  bool
	// largeTakes is the time of a large write on the disk, 4 ms by default.
	largeTakes time.Duration
}

const smallTakes = 100 * time.Microsecond

// run lets them share one disk for two seconds. It returns the sorted delays of the small writes, the share of the time that the large
// ones got, and whether there was a gap.
func (n neighbours) run(t *testing.T) (delays []time.Duration, share float64, gap bool) {
	const length = 2 * time.Second
	largeTakes := cmp.Or(n.largeTakes, 4*time.Millisecond)
	var mu sync.Mutex
	var free time.Time
	r := routerOver(func(c *Call) {
		mu.Lock()
		defer mu.Unlock()
		takes := smallTakes
		if large(&c.Request) {
			takes = largeTakes
		}
		if takes == largeTakes || !n.fast {
			takes += max(time.Until(free), 0)
			free = time.Now().Add(takes)
		}
		time.AfterFunc(takes, func() { c.Finish(nil, chunkwire.Result{Status: chunkwire.OK}, nil) })
	})
	write := func(volume layout.VolumeID, copyset int, data []byte) time.Duration {
		began := time.Now()
		q := chunkwire.Request{Op: chunkwire.Write, Copyset: layout.CopysetID(1 + copyset%2), Chunk: layout.ChunkID{Volume: volume}, Data: data}
		if _, err := r.Do(t.Context(), &q, nil); err != nil {
			t.Error(err)
		}
		return time.Since(began)
	}
	small, big := make([]byte, 4096), make([]byte, 1<<20)
	write(1, 0, small) // the delay without a queue
	write(1, 1, small)
	end := time.Now().Add(length)
	var larges atomic.Int64
	var hosts sync.WaitGroup
	for i := range n.largeDepth {
		hosts.Go(func() {
			for time.Now().Before(end) {
				write(n.largeVolume, i, big)
				if time.Now().Before(end) {
					larges.Add(1)
				}
			}
		})
	}
	for range n.smallDepth {
		hosts.Go(func() {
			for time.Now().Before(end) {
				took := write(1, 0, small)
				mu.Lock()
				delays = append(delays, took)
				mu.Unlock()
				time.Sleep(n.think)
			}
		})
	}
	hosts.Wait()
	slices.Sort(delays)
	return delays, float64(larges.Load()) * float64(largeTakes) / float64(length), r.gaps.until() != 0
}

func TestGapsForWaitingHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		delays, share, _ := neighbours{largeVolume: 2, largeDepth: 32, smallDepth: 1}.run(t)
		if median := delays[len(delays)/2]; median > 3*smallTakes || share < 0.75 {
			t.Errorf("the median small write took %v, and the large ones kept %.2f", median, share)
		}
	})
}

// TestGapDelaysNoSmallRequest: a host that has used up its lead within a gap waits for one large write, as it would without gaps.
// It neither waits for the end of the gap, nor finds larger windows afterwards.
func TestGapDelaysNoSmallRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := neighbours{largeVolume: 2, largeDepth: 32, smallDepth: 1, largeTakes: 10 * time.Millisecond}
		delays, share, gap := n.run(t)
		if longest := slices.Max(delays); !gap || longest > n.largeTakes+smallTakes || share < 0.75 {
			t.Errorf("gap: %v; the slowest small write took %v, and the large ones kept %.2f", gap, longest, share)
		}
	})
}

func TestNoGapsWithoutGain(t *testing.T) {
	for name, n := range map[string]neighbours{
		"occasional small writes":  {largeVolume: 2, largeDepth: 32, smallDepth: 1, think: 10 * time.Millisecond},
		"small writes are on time": {largeVolume: 2, largeDepth: 32, smallDepth: 1, fast: true},
		"no large write is queued": {largeVolume: 2, largeDepth: 1, smallDepth: 1},
		"one volume":               {largeVolume: 1, largeDepth: 64, smallDepth: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, share, gap := n.run(t)
				if gap || share < 0.95 {
					t.Errorf("gap: %v; the large writes kept %.2f", gap, share)
				}
			})
		})
	}
}
