package scenario

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/storage/linearizability"
)

// path logs a host in to the target of export, at a gateway.
func (r *rack) path(volume, host string, gateway int) *initiator.Session {
	r.t.Helper()
	s, err := initiator.Dial(r.t.Context(), initiator.Config{Portal: r.Gateways[gateway].Address, Target: targetPrefix + volume, Name: host})
	must(r.t, err)
	r.t.Cleanup(s.Close)
	must(r.t, s.Ready(r.t.Context()))
	return s
}

// history records reads and writes of single blocks.
type history struct {
	// clock orders calls and returns, and gives each write its own value. Virtual time would give many events the same time.
	clock atomic.Int64
	mu    sync.Mutex
	ops   []*linearizability.Op
}

// do reads or writes a block, and records that. It retries only after a unit attention.
func (h *history) do(ctx context.Context, s *initiator.Session, kind linearizability.Kind, lba int) error {
	now := h.clock.Add(1)
	op := &linearizability.Op{Kind: kind, First: lba, N: 1, Value: uint64(now), Call: now}
	block := bytes.Repeat(binary.BigEndian.AppendUint64(nil, op.Value), 512/8)
	send := s.Write
	if kind == linearizability.Read {
		send = s.Read
	}
	err := send(ctx, uint64(lba), 512, block)
	for isAttention(err) && ctx.Err() == nil {
		err = send(ctx, uint64(lba), 512, block)
	}
	if err != nil {
		return fmt.Errorf("%v: %w", op, err)
	}
	if kind == linearizability.Read {
		if !bytes.Equal(block, bytes.Repeat(block[:8], 512/8)) {
			return fmt.Errorf("block %d is torn: % x", lba, block)
		}
		op.Seen = []uint64{binary.BigEndian.Uint64(block)}
	}
	op.Return = h.clock.Add(1)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ops = append(h.ops, op)
	return nil
}

func isAttention(err error) bool {
	s, ok := errors.AsType[*initiator.StatusError](err)
	return ok && s.Key == 6
}

// TestPathsAtOnce: one host uses two gateways at once, as with all paths in one group. No session ends, no command fails or
// starves, and the history of each block is linearizable.
func TestPathsAtOnce(t *testing.T) {
	scenario(t, func(t *testing.T) {
		const blocks, stride = 24, 16 * mib / 512 // each block in another chunk
		const commands = 192                      // of each way
		kinds := []linearizability.Kind{linearizability.Read, linearizability.Write, linearizability.Write, linearizability.Write}
		r := newRack(t, threeDisks, "gateways=2")
		r.volume("db", "1GiB")
		r.healthy()
		for _, s := range r.Chunkservers {
			s.Disk.SetSyncDelay(time.Millisecond) // so that commands overlap
		}
		paths := []*initiator.Session{r.path("db", hostName, 0), r.path("db", hostName, 1)}
		var h history
		for _, way := range []struct {
			name  string
			depth int
			// path selects the path for a worker's command number i.
			path func(worker, i int) int
		}{
			{"one path, depth 8", 8, func(int, int) int { return 0 }},
			{"both paths, depth 8 on each", 16, func(worker, _ int) int { return worker % 2 }},
			{"alternately, depth 8", 8, func(worker, i int) int { return (worker + i) % 2 }},
			{"alternately, one at a time", 1, func(_, i int) int { return i % 2 }},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			began := time.Now()
			var wg sync.WaitGroup
			for worker := range way.depth {
				wg.Go(func() {
					for i := range commands / way.depth {
						if err := h.do(ctx, paths[way.path(worker, i)], kinds[rand.IntN(len(kinds))], rand.IntN(blocks)*stride); err != nil {
							t.Errorf("%s: %v", way.name, err)
							return
						}
					}
				})
			}
			wg.Wait()
			cancel()
			t.Logf("%s: %d commands in %v", way.name, commands, time.Since(began))
		}
		for i, s := range paths {
			select {
			case <-s.Done():
				t.Errorf("the session at gateway %d has ended", i+1)
			default:
			}
		}
		must(t, linearizability.Check(h.ops, time.Minute))
	})
}
