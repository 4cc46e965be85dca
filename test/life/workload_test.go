package life

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

const (
	// A host pauses for at least calmPause between two writes, and longer when no step has disturbed it for minutes. That
	// saves CPU time. In a hurry, it pauses for hurriedPause, for hurriedWrites writes.
	calmPause, calmPauseMax = time.Second, 20 * time.Second
	hurriedPause            = 3 * time.Millisecond
	hurriedWrites           = 24
	// counterBlock has the counter that the hosts of a volume share.
	counterBlock = 0
	// lockMax is how long a host respects the lock of the other one.
	lockMax = time.Minute
)

// workload is the goroutine of a host. It writes a few blocks in different chunks, each after the previous one has been
// acknowledged, so a copy that is not from one instant has a later write without an earlier one.
//
// It also increments the counter with COMPARE AND WRITE, and uses that as a lock: while the value is odd, the other host
// leaves it alone. The retry after a lost response thus finds the data of its first attempt, and has to succeed.
type workload struct {
	volume  *volume
	host    *host
	journal *journal
	iscsi   driver
	// single is iscsi for a host with one session, and otherwise nil.
	single *testcluster.Host
	// blocks are those that it writes in turn.
	blocks []int

	// requests has the work of a step, which goes first.
	requests chan func(context.Context)
	hurried  chan struct{}
	// checksKeys is set if the host checks its reservation, as a node of a failover cluster does.
	checksKeys atomic.Bool
	// gateway is the path that single returns to, or nil.
	gateway atomic.Pointer[testcluster.Gateway]
	cancel  context.CancelFunc
	done    chan struct{}

	// own is the last value of the counter that this host has tried to write. It has read seen ever since seenSince.
	own, seen stamp
	seenSince time.Time
}

// orderedBlocks returns the blocks of the host with an index. They are in different chunks, also with stripes of 16 KiB.
func orderedBlocks(index, volumeBlocks, chunkBlocks int) (blocks []int) {
	for block := counterBlock + 1 + index; block < volumeBlocks && len(blocks) < 4; block += chunkBlocks + 4 {
		blocks = append(blocks, block)
	}
	return blocks
}

func (w *workload) start() {
	ctx, cancel := context.WithCancel(context.Background())
	w.cancel = cancel
	w.requests = make(chan func(context.Context), 1)
	w.hurried = make(chan struct{}, 1)
	w.done = make(chan struct{})
	go w.run(ctx)
}

func (w *workload) stop() {
	w.cancel()
	<-w.done
	w.iscsi.Close()
}

func (w *workload) hurry() {
	select {
	case w.hurried <- struct{}{}:
	default:
	}
}

func (w *workload) run(ctx context.Context) {
	defer close(w.done)
	disturbed := time.Now()
	writes := 0
	hurriedUntil := 0
	for ctx.Err() == nil {
		pause := min(max(calmPause, time.Since(disturbed)/20), calmPauseMax)
		if writes < hurriedUntil {
			pause = hurriedPause
		}
		select {
		case <-ctx.Done():
		case request := <-w.requests:
			disturbed = time.Now()
			request(ctx)
		case <-w.hurried:
			disturbed = time.Now()
			hurriedUntil = writes + hurriedWrites
		case <-time.After(pause):
			writes++
			w.perform(ctx, w.journal.newWrite(w.blocks[writes%len(w.blocks)], 1))
			if writes%3 == 0 {
				w.takeTurn(ctx)
			}
			if writes%3 == 1 && w.checksKeys.Load() {
				w.perform(ctx, newOperation(opReadKeys, 0, 0))
			}
		}
	}
}

// readCounter returns the content of the counter's block, and reports whether it could be read.
func (w *workload) readCounter(ctx context.Context) (stamp, bool) {
	o := newOperation(opRead, counterBlock, 1)
	w.perform(ctx, o)
	if o.err != nil || o.read[0] == unreadable || o.read[0] == garbage {
		return zeros, false
	}
	if o.read[0] != w.seen {
		w.seen = o.read[0]
		w.seenSince = time.Now()
	}
	return w.seen, true
}

// takeTurn takes or releases the lock, unless the other host has it.
func (w *workload) takeTurn(ctx context.Context) {
	old, ok := w.readCounter(ctx)
	lockedByOther := old.counter()%2 == 1 && old != w.own
	if ok && (!lockedByOther || time.Since(w.seenSince) > lockMax) {
		w.perform(ctx, w.newExchange(old, old.counter()+1))
	}
}

// seizeLock takes the lock, whoever has it. It calls sending right before the COMPARE AND WRITE.
func (w *workload) seizeLock(ctx context.Context, sending func()) {
	old, ok := w.readCounter(ctx)
	sending()
	if ok {
		w.perform(ctx, w.newExchange(old, (old.counter()+1)|1))
	}
}

func (w *workload) newExchange(old stamp, counter uint32) *operation {
	w.own = w.journal.newStamp().withCounter(counter)
	o := newOperation(opExchange, counterBlock, 1)
	o.expected = old
	o.written = w.own
	return o
}

// perform runs an operation, and puts it into the journal.
func (w *workload) perform(ctx context.Context, o *operation) {
	if g := w.gateway.Load(); g != nil && g.Address != w.single.Config.Portal {
		w.single.Use(g)
	}
	time.Sleep(tick)
	o.volume = w.volume
	o.host = w.host
	o.start = time.Now()
	w.journal.add(o)

	if o.kind == opRead {
		o.read, o.err = o.readBlocks(ctx, w.iscsi, o.first, o.count)
	} else {
		o.err = o.send(ctx, w.iscsi)
	}
	o.end = time.Now()
	close(o.done)
}
