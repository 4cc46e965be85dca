package volume_test

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/linearizability"
	"github.com/ashlar-storage/ashlar/storage/volume"
)

// kinds are the operations that TestLinearizable draws from.
var kinds = []linearizability.Kind{
	linearizability.Read, linearizability.Read, linearizability.Write, linearizability.Write, linearizability.CompareAndWrite,
}

// recorder runs operations and keeps their history.
type recorder struct {
	begin time.Time
	next  atomic.Uint64
	mu    sync.Mutex
	ops   []*linearizability.Op
}

// do does one operation on a register, which is a sector. A mutation is open if it ends with ErrStaleEpoch. An error is one
// that the operation must not end with.
func (r *recorder) do(ctx context.Context, h *volume.Handle, o *linearizability.Op) error {
	at := int64(o.First) * chunkSize // each in another copyset
	b, old := make([]byte, 512), make([]byte, 512)
	binary.BigEndian.PutUint64(b, o.Value)
	var err error
	o.Call = int64(time.Since(r.begin))
	switch o.Kind {
	case linearizability.Read:
		err = h.ReadAt(ctx, b, at)
		o.Seen = []uint64{binary.BigEndian.Uint64(b)}
	case linearizability.Write:
		err = h.WriteAt(ctx, b, at)
	default:
		binary.BigEndian.PutUint64(old, o.Expect[0])
		if err = swap(ctx, h, old, b, at); errors.As(err, new(*volume.MiscompareError)) {
			o.Miscompare = true
			err = nil
		}
	}
	o.Return = int64(time.Since(r.begin))
	if errors.Is(err, volume.ErrStaleEpoch) && o.Kind != linearizability.Read {
		o.Open = true
		o.Return = linearizability.Forever
		err = nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ops = append(r.ops, o)
	return err
}

// TestLinearizable has an initiator use some blocks through two gateways at once, several operations at a time, over links that
// lose, delay and repeat, and leaders that move. Whatever moves in between, each block is linearizable, and no operation
// fails; one whose pieces may be done when they are refused may end open.
func TestLinearizable(t *testing.T) {
	const clients, steps, shared = 6, 80, 3
	seed := seedBase(t)
	f := newFakeCluster(42+seed, 3, 3)
	f.faults = true
	one, two, _ := twoGateways(t, f, alwaysWanted)
	handles := []*volume.Handle{one, two}
	ctx := within(t, 60*time.Second)
	r := &recorder{begin: time.Now()}
	var wg sync.WaitGroup
	for c := range clients {
		wg.Go(func() {
			rnd := rand.New(rand.NewPCG(uint64(c)+seed, 7))
			seen := [shared]uint64{}
			for range steps {
				o := &linearizability.Op{Kind: kinds[rnd.IntN(len(kinds))], First: rnd.IntN(shared), N: 1, Value: r.next.Add(1)}
				o.Expect = []uint64{seen[o.First]}
				err := r.do(ctx, handles[rnd.IntN(2)], o)
				switch {
				case err != nil:
					t.Errorf("%v: %v", o, err)
					return
				case o.Kind == linearizability.Read:
					seen[o.First] = o.Seen[0]
				case !o.Open && !o.Miscompare:
					seen[o.First] = o.Value
				}
			}
		})
	}
	wg.Wait()
	open := 0
	for _, op := range r.ops {
		if op.Open {
			open++
		}
	}
	t.Logf("%d operations in %v, %d epochs, %d ended open", len(r.ops), time.Since(r.begin).Round(time.Millisecond), f.epoch, open)
	if f.epoch < 10 {
		t.Errorf("%d epochs: the path hardly moved", f.epoch)
	}
	if err := linearizability.Check(r.ops, 30*time.Second); err != nil {
		t.Error(err)
	}
}
