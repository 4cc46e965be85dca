package session

import (
	"slices"

	"github.com/ashlar-storage/ashlar/gateway/internal/bufferpool"
)

// BurstLowMemory is the FirstBurstLength, in bytes, that new sessions get while the gateway is short of memory. The
// base reservation has slots of this size.
const BurstLowMemory = 8 << 10

// BaseBytes is the base reservation of every session; see bufferpool.Pool.ReserveBases.
const BaseBytes = (WindowMin + immediateMax) * BurstLowMemory

// BurstBytes returns the bytes that a new session with the given FirstBurstLength reserves beyond BaseBytes.
func BurstBytes(firstBurst uint32) int64 {
	return max(0, (WindowMin+immediateMax)*bufferpool.Size(int(firstBurst))-BaseBytes)
}

// memory is a session's share of the gateway's buffer pool: a reservation with one slot per command of the window, and
// shared buffers for commands that need more. The tasks of a logical unit wait for shared buffers in FIFO order, and
// the logical unit that holds the least is served first.
//
// Invariants:
//
//  1. There is a slot for each command that the initiator has sent or may send.
//  2. A task that waits for other tasks, by CmdSN or in its task set, holds no shared buffer. Every task that holds
//     one can therefore finish and free it.
type memory struct {
	pool  *bufferpool.Pool
	slot  int   // bytes that one command may take from the reservation
	limit int64 // limit for bytes

	entered bool  // holds a base reservation
	extra   int64 // reserved bytes beyond the base reservation
	slots   int   // for commands of the window

	bytes   int64 // shared memory held by live tasks
	queue   []*Task
	waiter  bufferpool.Waiter
	waiting bool // waiter is in the queue of the pool
	closed  bool // no more memory is granted
	paused  bool // ... until the session continues
}

// reserve reserves slots for the whole window if memory is plentiful, and otherwise for the minimum window.
func (m *memory) reserve(window int) error {
	place, err := m.pool.AcquireBase()
	if err != nil {
		return err
	}
	more := max(0, int64(WindowMin+immediateMax)*int64(m.slot)-place)
	if err := m.pool.Reserve(more); err != nil {
		m.pool.ReleaseBase()
		return err
	}
	m.entered = true
	m.extra = more
	m.slots = WindowMin
	if m.pool.HasHeadroom(int64(window-WindowMin) * int64(m.slot)) {
		m.grow(window)
	}
	return nil
}

// restore reserves the given number of slots for a session of another process.
func (m *memory) restore(slots int) error {
	if err := m.reserve(WindowMin); err != nil {
		return err
	}
	n := int64(slots-m.slots) * int64(m.slot)
	if err := m.pool.Reserve(n); err != nil {
		return err
	}
	m.extra += n
	m.slots = slots
	return nil
}

// unreserve releases the reservation.
func (m *memory) unreserve() {
	if m.entered {
		m.pool.Unreserve(m.extra)
		m.pool.ReleaseBase()
		m.entered = false
		m.extra = 0
		m.slots = 0
	}
}

// grow extends the reservation to the given number of slots and reports whether it succeeded.
func (m *memory) grow(slots int) bool {
	n := int64(slots-m.slots) * int64(m.slot)
	if n <= 0 {
		return true
	}
	if !m.pool.Extend(n) {
		return false
	}
	m.extra += n
	m.slots = slots
	return true
}

// shrink reduces the reservation to the given number of slots.
func (m *memory) shrink(slots int) {
	if n := int64(m.slots-slots) * int64(m.slot); n > 0 {
		m.pool.Unreserve(n)
		m.extra -= n
		m.slots = slots
	}
}

// fair reports whether the session may take size more bytes of shared memory. It may always hold one buffer. Beyond
// that it is limited to the configured maximum and to a fraction of the memory that would remain free. Initiators that
// neither read their data nor send solicited data thus leave most of the memory to others, however many of them there
// are.
func (m *memory) fair(size int64) bool {
	has := m.bytes + size
	return has == size || has <= m.limit && has <= (m.pool.Free()-size)/shares
}

// shares is the minimum ratio of free memory to the memory of a session that holds more than one buffer.
const shares = 8

// acquire returns a buffer of n bytes for the data of t, or nil. It uses the task's slot if that is large enough, and
// otherwise shared memory that is free and that no task is waiting for. t may be nil; see charge.
func (m *memory) acquire(t *Task, n int) *bufferpool.Buffer {
	if n <= m.slot {
		return m.pool.AcquireReserved(n)
	}
	size := bufferpool.Size(n)
	if len(m.queue) > 0 || !m.fair(size) {
		return nil
	}
	b := m.pool.TryAcquire(n)
	if b != nil && t != nil {
		m.charge(t, size)
	}
	return b
}

// charge accounts size bytes of shared memory to t.
func (m *memory) charge(t *Task, size int64) {
	t.shared += size
	m.bytes += size
	if t.set != nil {
		t.set.shared += size
	}
}

// uncharge reverses charge. The buffer itself returns to the pool when its last reference is released.
func (m *memory) uncharge(t *Task) {
	m.bytes -= t.shared
	if t.set != nil {
		t.set.shared -= t.shared
	}
	t.shared = 0
}

// yield gives up the shared buffer of t, because an earlier task may need the memory. t keeps it while data is on
// its way there, or if its slot cannot hold the data; unsolicited data always fits.
func (m *memory) yield(t *Task) {
	if t.shared > 0 && !t.out.sending() && int(t.out.received) <= m.slot {
		t.out.move(m.pool.AcquireReserved(m.slot))
		m.uncharge(t)
		m.pump()
	}
}

// await queues t for need bytes. Task.granted is called when they are available.
func (m *memory) await(t *Task, need int) {
	t.need = need
	m.queue = append(m.queue, t)
	m.pump()
}

// pump grants memory to the queued tasks for as long as there is some.
func (m *memory) pump() {
	for len(m.queue) > 0 && !m.closed && !m.paused {
		t := m.next()
		if t.aborted { // it is about to be retired
			m.forget(t)
			continue
		}
		size := bufferpool.Size(t.need)
		if !m.waiting && !m.fair(size) {
			return // until a task of this session ends
		}
		b := m.take(t.need)
		if b == nil {
			return
		}
		m.queue = slices.Delete(m.queue, 0, 1)
		m.charge(t, size)
		t.need = 0
		t.granted(b)
	}
}

// next moves the task to serve next to the head of the queue, and returns it. The head stays while it waits in the
// pool's queue.
func (m *memory) next() *Task {
	at := 0
	for i, t := range m.queue {
		if !m.waiting && t.set.shared < m.queue[at].set.shared {
			at = i
		}
	}
	t := m.queue[at]
	copy(m.queue[1:], m.queue[:at])
	m.queue[0] = t
	return t
}

// take returns a buffer of need bytes, or joins the pool's queue and returns nil.
func (m *memory) take(need int) *bufferpool.Buffer {
	if !m.waiting {
		if b := m.pool.TryAcquire(need); b != nil {
			return b
		}
		m.waiting = true
		m.pool.Await(&m.waiter, need)
	}
	b := m.pool.Granted(&m.waiter)
	if b != nil {
		m.waiting = false
	}
	return b
}

// forget removes t from the queue.
func (m *memory) forget(t *Task) {
	i := slices.Index(m.queue, t)
	if i < 0 {
		return
	}
	m.queue = slices.Delete(m.queue, i, i+1)
	if i == 0 {
		m.withdraw()
	}
}

// withdraw leaves the pool's queue.
func (m *memory) withdraw() {
	if m.waiting {
		m.waiting = false
		m.pool.Withdraw(&m.waiter)
	}
}

// close stops granting memory when the session ends.
func (m *memory) close() {
	m.closed = true
	m.withdraw()
}

// forfeit returns the memory of tasks that were lost in a panic of the engine. Their buffers are not reused, because
// other goroutines may still hold them.
func (m *memory) forfeit() {
	if m.bytes > 0 {
		m.pool.Refund(m.bytes)
		m.bytes = 0
	}
	m.unreserve()
}
