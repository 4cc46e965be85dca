//go:build e2e

package faults

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/storage/linearizability"
)

// Shape of the history: a few clients on a few shared logical blocks, so that they meet.
const (
	historyClients = 8
	historyBlocks  = 6
	historyFirst   = 64 // logical block
	historyTimeout = 3 * time.Second
)

// kinds are the operations of a client: each is drawn as often as the list has it.
var kinds = []linearizability.Kind{
	linearizability.Read, linearizability.Read, linearizability.Write, linearizability.Write, linearizability.CompareAndWrite,
}

// history collects operations of several clients.
type history struct {
	begin  time.Time
	value  atomic.Uint64
	mu     sync.Mutex
	ops    []*linearizability.Op
	done   map[int]int // answered operations of each client
	errors []string
}

func newHistory() *history { return &history{begin: time.Now(), done: map[int]int{}} }

// run is one client: it works through the portals in turn, each time that its session ends or hangs.
func (h *history) run(ctx context.Context, id int, c *load.Client, portals []string) {
	defer c.Close()
	rnd := rand.New(rand.NewPCG(uint64(id), uint64(h.begin.UnixNano())))
	seen := map[int]uint64{}
	at := 0
	for ctx.Err() == nil {
		o := &linearizability.Op{
			Kind: kinds[rnd.IntN(len(kinds))], First: historyFirst + rnd.IntN(historyBlocks), N: 1, Value: h.value.Add(1),
		}
		o.Expect = []uint64{seen[o.First]}
		o.Call = int64(time.Since(h.begin))
		if err := h.do(ctx, c, o); err != nil && !o.Open {
			h.mu.Lock()
			h.errors = append(h.errors, err.Error())
			h.mu.Unlock()
			return
		}
		h.add(id, o)
		if o.Open {
			at = (at + 1) % len(portals)
			c.Use(portals[at])
			continue
		}
		switch {
		case o.Kind == linearizability.Read:
			seen[o.First] = o.Seen[0]
		case !o.Miscompare:
			seen[o.First] = o.Value
		}
		time.Sleep(time.Duration(rnd.IntN(4)) * time.Millisecond)
	}
}

// do executes one operation. The operation is open when the session ended under it.
func (h *history) do(ctx context.Context, c *load.Client, o *linearizability.Op) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), historyTimeout)
	defer cancel()
	s, err := c.Session(ctx)
	if err != nil {
		o.Open = true
		return err
	}
	lb := c.LogicalBlock()
	for {
		err := once(ctx, s, lb, o)
		switch {
		case err == nil:
			return nil
		case initiator.Retryable(err) && ctx.Err() == nil:
			time.Sleep(10 * time.Millisecond)
		default:
			o.Open = errors.Is(err, initiator.ErrClosed) || initiator.Aborted(err) || ctx.Err() != nil
			return err
		}
	}
}

// once sends one operation on a logical block of lb bytes.
func once(ctx context.Context, s *initiator.Session, lb int, o *linearizability.Op) error {
	at := uint64(o.First)
	switch o.Kind {
	case linearizability.Read:
		b := make([]byte, lb)
		if err := s.Read(ctx, at, lb, b); err != nil {
			return err
		}
		v, err := valueOf(b)
		o.Seen = []uint64{v}
		return err
	case linearizability.Write:
		return s.Write(ctx, at, lb, blockOf(lb, o.Value))
	default:
		err := s.CompareAndWrite(ctx, at, blockOf(lb, o.Expect[0]), blockOf(lb, o.Value))
		o.Miscompare = errors.Is(err, initiator.ErrMiscompare)
		if o.Miscompare {
			return nil
		}
		return err
	}
}

// blockOf repeats a value over a logical block.
func blockOf(lb int, v uint64) []byte {
	b := make([]byte, lb)
	for i := 0; i < lb; i += 8 {
		binary.BigEndian.PutUint64(b[i:], v)
	}
	return b
}

// valueOf reads it again; a block with two values is torn.
func valueOf(b []byte) (uint64, error) {
	v := binary.BigEndian.Uint64(b)
	for i := 8; i < len(b); i += 8 {
		if w := binary.BigEndian.Uint64(b[i:]); w != v {
			return 0, fmt.Errorf("torn block: value %d at 0, %d at %d", v, w, i)
		}
	}
	return v, nil
}

// add records an operation of a client that has ended. An open one may take effect at any later time. A read without an
// answer says nothing.
func (h *history) add(client int, o *linearizability.Op) {
	o.Return = int64(time.Since(h.begin))
	if o.Open {
		if o.Kind == linearizability.Read {
			return
		}
		o.Return = linearizability.Forever
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ops = append(h.ops, o)
	if !o.Open {
		h.done[client]++
	}
}

// TestFaultHistory lets clients share blocks through two gateways, stops one gateway and then the other, and lets
// each go on later, when its clients have moved: the commands that wait in its sockets must then be refused. Half of the
// clients are hosts of their own, and half are one host, which uses both gateways at once. The history of every block
// must be linearizable.
func TestFaultHistory(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 2})
	h := newHistory()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var wg sync.WaitGroup
	for i := range historyClients {
		portals := []string{cl.Portals[i%2], cl.Portals[(i+1)%2]}
		c := e2e.DemoClient(cl, fmt.Sprintf("history-%d", i), portals...)
		if i >= historyClients/2 {
			c = load.NewClient(initiator.Config{
				Target: cl.Target, LUN: cl.LUN, Name: "iqn.2026-11.dev.ashlar.test:history", ISID: [6]byte{0x80, 0, 0, 1, 0, byte(i)},
			}, portals...)
		}
		wg.Go(func() { h.run(ctx, i, c, portals) })
	}
	// After the first stop all clients are at gateway-2.
	for _, role := range []string{"gateway-1", "gateway-2"} {
		time.Sleep(e2e.Seconds(t, 3))
		e2e.Must(t, cl.Signal(role, syscall.SIGSTOP))
		time.Sleep(e2e.Seconds(t, 6))
		e2e.Must(t, cl.Signal(role, syscall.SIGCONT))
	}
	time.Sleep(e2e.Seconds(t, 3))
	cancel()
	wg.Wait()
	for _, e := range h.errors {
		t.Errorf("I/O error: %s", e)
	}
	open := 0
	for _, op := range h.ops {
		if op.Open {
			open++
		}
	}
	t.Logf("%d operations, %d with an unknown outcome", len(h.ops), open)
	if len(h.ops) < 200 {
		t.Errorf("only %d operations: hardly a history", len(h.ops))
	}
	if err := linearizability.Check(h.ops, time.Minute); err != nil {
		t.Error(err)
	}
}
