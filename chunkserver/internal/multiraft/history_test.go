package multiraft

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/linearizability"
)

// TestLinearizable writes and reads a few blocks while messages are lost, leaders are cut off, restarted and moved.
func TestLinearizable(t *testing.T) {
	c := newCluster(t, 3, func(cfg *Config) {
		cfg.CheckpointEvery = 100 * time.Millisecond
		cfg.TailEntries = 64
	})
	c.found(1, 2, 3)
	c.leader()
	stop := make(chan struct{})
	var mu sync.Mutex
	var history []*linearizability.Op
	var completed atomic.Int64
	begin := time.Now()
	var wg sync.WaitGroup
	for client := range 4 {
		wg.Go(func() {
			h := c.client(client, begin, stop, &completed)
			mu.Lock()
			defer mu.Unlock()
			history = append(history, h...)
		})
	}
	rng := rand.New(rand.NewPCG(7, 7))
	// A slow machine gets more rounds of faults, until the history is long enough to mean something.
	for round := 0; round < 5 || completed.Load() < 100 && round < 200; round++ {
		id := layout.ChunkserverID(rng.IntN(3) + 1)
		switch rng.IntN(4) {
		case 0:
			c.net.setDrop(0.1)
			time.Sleep(300 * time.Millisecond)
			c.net.setDrop(0)
		case 1:
			c.net.isolate(id, true)
			time.Sleep(400 * time.Millisecond)
			c.net.isolate(id, false)
		case 2:
			if g := c.group(id); g.Leading() {
				_ = g.Yield(c.ctx())
			}
		case 3:
			c.net.isolate(id, true) // its clients see it go before its disk closes
			time.Sleep(400 * time.Millisecond)
			c.net.isolate(id, false)
			c.net.setDrop(0.05)
		}
		time.Sleep(150 * time.Millisecond)
	}
	c.net.setDrop(0)
	close(stop)
	wg.Wait()
	t.Logf("%d operations", len(history))
	if len(history) < 100 {
		t.Errorf("only %d operations came to an end", len(history))
	}
	if err := linearizability.Check(history, 20*time.Second); err != nil {
		t.Fatal(err)
	}
	c.equal(1, 2, 3)
}

// client works until stop. A write without an answer at that time may take effect later.
func (c *cluster) client(n int, begin time.Time, stop chan struct{}, completed *atomic.Int64) (history []*linearizability.Op) {
	rng := rand.New(rand.NewPCG(uint64(n), 1))
	for v := byte(n); ; v += 4 {
		o := &linearizability.Op{First: rng.IntN(3), N: 1, Call: int64(time.Since(begin))}
		if rng.IntN(2) == 0 {
			o.Kind = linearizability.Write
			o.Value = uint64(v)
		}
		cmd := c.command(o.First, v)
		for done := false; !done; {
			select {
			case <-stop:
				if o.Kind == linearizability.Write {
					o.Open = true
					o.Return = linearizability.Forever
					history = append(history, o)
				}
				return history
			default:
			}
			id := layout.ChunkserverID(rng.IntN(3) + 1)
			if o.Kind == linearizability.Write {
				r := c.propose(id, cmd)
				done = r.Status == Done && r.Outcome.Code == copyset.OK
				continue
			}
			saw, r := c.read(id, o.First)
			if r.Status == Behind {
				c.propose(id, copyset.Command{Op: copyset.OpRaise, Chunk: layout.ChunkID{Volume: 3}, Initiator: 5, Fence: testFence, Access: 1})
			}
			o.Seen, done = []uint64{uint64(saw)}, served(r)
		}
		o.Return = int64(time.Since(begin))
		history = append(history, o)
		completed.Add(1)
		time.Sleep(time.Millisecond)
	}
}
