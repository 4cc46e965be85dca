package session

import (
	"slices"

	"github.com/ashlar-storage/ashlar/gateway/internal/bufferpool"
)

// BurstCrowded is the FirstBurstLength that a gateway with many sessions gives to new ones, in bytes. Places have
// slots of that size.
const BurstCrowded = 8 << 10

// PlaceBytes is the reservation that every session gets from a gateway, see bufferpool.Pool.Expect.
const PlaceBytes = (WindowMin + immediateMax) * BurstCrowded

// BurstBytes returns the bytes that a session with a given FirstBurstLength reserves beyond its place when it
// begins.
func BurstBytes(firstBurst uint32) int64 {
	return max(0, (WindowMin+immediateMax)*bufferpool.Size(int(firstBurst))-PlaceBytes)
}

// memory is the part of the gateway's buffer pool that a session has: a reservation with a slot for each command of
// the window, and loans for commands that need more. Tasks queue for loans, first come first served.
//
// Invariants: 1. There is a slot for each command that the initiator has sent or may send. 2. A task that waits for
// other tasks, in the order of CmdSN or in its task set, has no loan. So every task with a loan can finish, and
// returns the memory to the queue.
type memory struct {
	pool *bufferpool.Pool
	slot int   // bytes that one command may take from the reservation
	most int64 // bound of bytes

	entered bool  // has a place in the pool
	more    int64 // reserved bytes beyond the place
	slots   int   // for commands of the window

	bytes   int64 // on loan for tasks that live
	queue   []*Task
	waiter  bufferpool.Waiter
	waiting bool // waiter is in the queue of the pool
	closed  bool // no task gets memory any more
}

// reserve sets slots aside: for the whole window while there is plenty of memory, else for the smallest one.
func (m *memory) reserve(window int) error {
	place, err := m.pool.Enter()
	if err != nil {
		return err
	}
	more := max(0, int64(WindowMin+immediateMax)*int64(m.slot)-place)
	if err := m.pool.Reserve(more); err != nil {
		m.pool.Leave()
		return err
	}
	m.entered, m.more, m.slots = true, more, WindowMin
	if m.pool.Roomy(int64(window-WindowMin) * int64(m.slot)) {
		m.grow(window)
	}
	return nil
}

// unreserve gives the reservation back.
func (m *memory) unreserve() {
	if m.entered {
		m.pool.Unreserve(m.more)
		m.pool.Leave()
		m.entered, m.more, m.slots = false, 0, 0
	}
}

// grow reserves slots for so many commands, and reports whether they are there.
func (m *memory) grow(slots int) bool {
	n := int64(slots-m.slots) * int64(m.slot)
	if n <= 0 {
		return true
	}
	if !m.pool.Extend(n) {
		return false
	}
	m.more += n
	m.slots = slots
	return true
}

// shrink gives back the slots beyond so many commands.
func (m *memory) shrink(slots int) {
	if n := int64(m.slots-slots) * int64(m.slot); n > 0 {
		m.pool.Unreserve(n)
		m.more -= n
		m.slots = slots
	}
}

// fair reports whether the session may borrow size bytes more. It may always have one buffer. Beyond that, it may
// have at most the configured bytes, and at most a fraction of the memory left then. Initiators that neither take
// their data nor send solicited data thus leave most of the memory to others, however many they are.
func (m *memory) fair(size int64) bool {
	has := m.bytes + size
	return has == size || has <= m.most && has <= (m.pool.Free()-size)/shares
}

// shares is the least ratio of free memory to the memory of a session that borrows more than one buffer.
const shares = 8

// borrow returns a buffer of n bytes for the data of t. It uses the slot of the reservation if that is large enough,
// else common memory that is free now and for which no task is queued. t may be nil: see charge.
func (m *memory) borrow(t *Task, n int) *bufferpool.Buffer {
	if n <= m.slot {
		return m.pool.LendReserved(n)
	}
	size := bufferpool.Size(n)
	if len(m.queue) > 0 || !m.fair(size) {
		return nil
	}
	b := m.pool.Lend(n)
	if b != nil && t != nil {
		m.charge(t, size)
	}
	return b
}

// charge counts a loan for t.
func (m *memory) charge(t *Task, size int64) {
	t.loan += size
	m.bytes += size
}

// settle ends the loan of t, whose buffer goes back to the pool by itself.
func (m *memory) settle(t *Task) {
	m.bytes -= t.loan
	t.loan = 0
}

// cede ends the loan of t, because an earlier task may need the memory. The unsolicited data of t fits the slot.
func (m *memory) cede(t *Task) {
	if t.loan > 0 {
		t.out.move(m.pool.LendReserved(m.slot))
		m.settle(t)
		m.pump()
	}
}

// await queues t for need bytes. Task.granted is called when they are available.
func (m *memory) await(t *Task, need int) {
	t.need = need
	m.queue = append(m.queue, t)
	m.pump()
}

// pump gives memory to the queued tasks, as far as there is some.
func (m *memory) pump() {
	for len(m.queue) > 0 && !m.closed {
		t := m.queue[0]
		if t.aborted { // and its turn to be ended comes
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

// take returns a buffer of need bytes, or nil after it queued for it.
func (m *memory) take(need int) *bufferpool.Buffer {
	if !m.waiting {
		if b := m.pool.Lend(need); b != nil {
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

// forget takes t out of the queue.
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

// withdraw ends the wait in the pool's queue.
func (m *memory) withdraw() {
	if m.waiting {
		m.waiting = false
		m.pool.Withdraw(&m.waiter)
	}
}

// close ends the queue: the session is over.
func (m *memory) close() {
	m.closed = true
	m.withdraw()
}

// forfeit gives up the loans of tasks that were lost because the engine panicked. Their buffers are not used again,
// because other goroutines may still hold them.
func (m *memory) forfeit() {
	if m.bytes > 0 {
		m.pool.Refund(m.bytes)
		m.bytes = 0
	}
	m.unreserve()
}
