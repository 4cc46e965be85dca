package session

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/gateway/internal/bufferpool"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/gateway/internal/throttle"
)

// stage is the progress of a task. It only advances until the task is recycled.
type stage uint8

const (
	stageOrder   stage = iota // waits for its CmdSN turn; unsolicited data may come in
	stageData                 // waits for data, or for a limit or memory before it solicits data
	stageReady                // has its data; waits in the task set or for a limit
	stageMemory               // waits for memory for data-in
	stageRunning              // handed out in Effects.Start
	stageSending              // its status is queued
	stageGone                 // has ended
)

// Task is one SCSI command from its arrival to its status. Tasks are recycled by their Session.
type Task struct {
	s     *Session
	conn  *Conn
	set   *taskSet
	next  *Task // in tasks.free
	stage stage
	life  uint32 // counts the commands that used this Task

	itt       pdu.ITT
	cmdSN     pdu.CmdSN
	resets    uint32 // Config.Resets when the command arrived
	attr      pdu.TaskAttr
	immediate bool
	read      bool
	write     bool
	bidi      bool
	bidiLen   uint32
	edtl      uint32
	lun       pdu.LUN
	class     scsi.Class

	wanted atomic.Uint32 // Session.ticks when the task had all its data, or at its last liveness check
	checks atomic.Int32  // goroutines that wait in AwaitProof

	unproven int // ticks that it has waited for the first reply of its connection to a ping

	started uint32 // Session.ticks when it began to run

	passage    passage // see gate
	arrived    uint32  // Session.ticks when its turn came, if a limit applies
	inHost     uint32  // ticks for which it may have waited in the host before that
	throttling scsi.Throttling
	request    throttle.Request

	entered bool // is in set
	waits   bool // ... and may not run yet
	aborted bool // ends without a status
	removed bool // its logical unit is no longer mapped
	counted bool // counts against the window

	paused   bool // is held by the session's pause
	admitted bool // was let through while the session was slowed

	out    dataOut            // from the initiator
	in     *bufferpool.Buffer // data to the initiator; nil if there is none or it is not from the pool
	need   int                // bytes that the task waits for in the memory queue
	shared int64              // bytes of shared memory that the task holds beyond its slot

	cdb       [pdu.MaxCDBLen]byte
	cmd       scsi.Command
	ctx       context.Context // for Execute; reused across commands until one is aborted
	cancel    context.CancelFunc
	err       error // of Execute
	onReceipt receiptFuncs
}

// Run executes the command and blocks for as long as the backend does. Call it without the session's mutex, once for
// each time that the task appears in Effects.Start, and then call Session.Complete.
func (t *Task) Run() {
	// Do not execute an aborted command: it would consume the unit attention of the reset that aborted it.
	t.err = t.ctx.Err()
	if t.err == nil {
		t.err = t.s.cfg.Nexus.Execute(t.ctx, &t.cmd)
	}
}

// Conn returns the connection of the command; nil after Complete.
func (t *Task) Conn() *Conn { return t.conn }

// ErrBroken is passed to Fail when an internal error of the gateway interrupted the command.
var ErrBroken = errors.New("session: an internal error interrupted the command")

// Fail records that Run panicked. Call Complete afterwards, as after a normal return.
func (t *Task) Fail(err error) { t.err = err }

// On reports whether the command is for lun. It may be called without the mutex between Effects.Start and Complete.
func (t *Task) On(lun sam.LUN) bool { return on(lun)(t) }

// Precedes reports whether the command arrived before the reset that raised Config.Resets to reset. Like On, it may be
// called without the mutex.
func (t *Task) Precedes(reset uint32) bool { return int32(t.resets-reset) < 0 }

// Interrupt cancels a running task ahead of AbortUnit, because the fence of a reset must follow the cancellation. It
// may be called without the mutex. Call AbortUnit for the same reset before Complete. done is called, as in Env.Abort,
// when the command's writes to other logical units can no longer take effect.
func (t *Task) Interrupt(done func()) {
	t.cancel()
	t.cmd.FenceElsewhere(done)
}

// recycle releases all resources of t. Either its status has been taken, or it was aborted and is not running.
func (t *Task) recycle() {
	if t.stage == stageGone {
		panic("session: task ended twice")
	}
	s := t.s
	s.tasks.forget(t)
	s.gate.pass(t)
	if t.paused || t.admitted {
		s.pause.forget(t)
	}
	s.memory.uncharge(t)
	if t.counted {
		s.window.leave()
	}
	if t.immediate {
		s.tasks.immediate--
	}
	t.out.end()
	t.in.Release()
	if t.ctx.Err() != nil {
		t.ctx, t.cancel = nil, nil
	}
	t.cmd.Reset()
	t.conn, t.set = nil, nil
	t.stage = stageGone
	t.life++
	t.onReceipt.notify(false)
	t.itt = 0
	t.err = nil
	t.need = 0
	t.unproven = 0
	t.onReceipt = nil
	t.in = nil
	t.immediate = false
	t.read = false
	t.write = false
	t.bidi = false
	t.entered = false
	t.waits = false
	t.aborted = false
	t.removed = false
	t.counted = false
	t.next, s.tasks.free = s.tasks.free, t
	s.memory.pump()
}

// alloc implements scsi.Command.Alloc. A running task is owned by the goroutine that runs it, so alloc may use t.in.
func (t *Task) alloc(n int) []byte {
	if t.in == nil {
		if n > t.s.memory.slot {
			return make([]byte, n) // a long list built from memory, such as REPORT LUNS
		}
		t.in = t.s.cfg.Pool.AcquireReserved(n)
	}
	if n > t.in.Len() {
		return make([]byte, n)
	}
	return t.in.Bytes()[:n]
}

// enter adds t, whose turn has come, to its task set and starts collecting its data.
func (t *Task) enter() {
	s := t.s
	t.stage = stageData
	s.stats.Commands++
	if !t.immediate {
		t.counted = true
		if s.window.enter(&s.memory) {
			s.announce()
		}
	}
	t.set = s.tasks.set(t.cmd.LUN)
	t.set.enter(t)
	limited := s.gate.arrive(t)
	t.collect()
	if limited {
		s.gate.fit()
	}
}

// collect starts receiving the data of t, soliciting what is not sent unsolicited.
func (t *Task) collect() {
	if !t.write || t.edtl == 0 {
		t.ready()
		return
	}
	if t.class.Direction == scsi.DirectionOut {
		t.out.setWanted(min(t.edtl, bufferpool.SizeMax))
	} else {
		t.out.setWanted(0)
	}
	t.advance()
}

// advance takes the next step for t after its turn has come or data has arrived.
func (t *Task) advance() {
	m := &t.s.memory
	switch {
	case t.stage != stageData:
	case t.out.complete():
		t.ready()
	case t.out.announced() || t.out.isSpoiled(): // data arrives without an R2T, or is discarded
	case t.waits && t.out.wanted() > m.slot: // its data is solicited when it may run
		m.yield(t)
	case t.need > 0: // waits for memory
	case !t.waits && t.s.gate.holds(t):
	case t.s.pause.holds(t):
	case t.out.fits():
		t.solicit()
	default:
		if b := m.acquire(t, t.out.wanted()); b != nil {
			t.granted(b)
		} else {
			t.await(t.out.wanted())
		}
	}
}

// await queues t for need bytes of memory.
func (t *Task) await(need int) {
	t.s.stats.MemoryWait++
	t.s.memory.await(t, need)
}

// granted is called with the memory that t was waiting for.
func (t *Task) granted(b *bufferpool.Buffer) {
	if t.stage == stageMemory {
		t.in = b
		t.start()
		return
	}
	t.out.move(b)
	t.solicit()
}

// solicit sends R2Ts as far as MaxOutstandingR2T allows, and none while a ping waits (see pinger).
func (t *Task) solicit() {
	s, c := t.s, t.conn
	if c.holdBack(t) {
		return
	}
	for {
		p, ok := t.out.solicit(min(int(s.params.MaxOutstandingR2T), r2tMax), s.params.MaxBurstLength, &s.tags)
		if !ok {
			return
		}
		p.LUN, p.ITT = t.lun, t.itt
		var h pdu.Header
		p.AppendHeader(h[:0], 0)
		c.enqueueHeader(h, statNext)
		s.stats.R2Ts++
	}
}

// ready is called when t has all its data, and when the task set lets t run.
func (t *Task) ready() {
	s := t.s
	if t.stage != stageReady {
		t.wanted.Store(s.ticks.Load())
	}
	t.stage = stageReady
	if t.waits || s.gate.holds(t) || s.pause.holds(t) {
		return
	}
	if t.out.isSpoiled() {
		t.cmd.Fail(sense.New(0x0B, 0x47, 0x05)) // PROTOCOL SERVICE CRC ERROR, RFC 7143 section 11.4.7.2
		t.executed()
		return
	}
	if !t.class.Blocking {
		t.prepare()
		t.Run()
		t.executed()
		return
	}
	if t.read && t.class.Direction == scsi.DirectionIn && t.in == nil && t.readLen() > 0 {
		n := int(min(t.readLen(), bufferpool.SizeMax))
		t.in = s.memory.acquire(t, n)
		if t.in == nil {
			t.stage = stageMemory
			t.await(n)
			return
		}
	}
	if t.edtl <= tryMax {
		t.prepare()
		if s.cfg.Nexus.Try(&t.cmd) {
			t.executed()
			return
		}
	}
	t.start()
}

// tryMax is the longest transfer, in bytes, that is attempted with the mutex held. Copying more takes long enough to
// justify a goroutine even if the backend would not block.
const tryMax = 64 << 10

// readLen returns the number of data-in bytes that the initiator accepts.
func (t *Task) readLen() uint32 {
	switch {
	case t.bidi:
		return t.bidiLen
	case t.read && !t.write:
		return t.edtl
	}
	return 0
}

// prepare fills in the command for Execute.
func (t *Task) prepare() {
	t.cmd.MaxDataIn = int(min(t.readLen(), bufferpool.SizeMax))
	t.cmd.DataOut = t.out.data()
}

// start hands t to the owner in Effects.Start.
func (t *Task) start() {
	t.prepare()
	t.stage = stageRunning
	t.started = t.s.ticks.Load()
	t.s.tasks.running++
	t.s.effects.Start = append(t.s.effects.Start, t)
}

// executed queues the status of t, or ends it without one.
func (t *Task) executed() {
	s := t.s
	if t.aborted || errors.Is(t.err, scsi.ErrReset) {
		s.cfg.Nexus.RestoreAttention(&t.cmd)
		t.leave()
		t.retire()
		return
	}
	switch {
	case t.err != nil && t.removed:
		t.cmd.Fail(sense.LogicalUnitNotSupported)
	case t.err != nil:
		// Run panicked, or Execute gave up although its context was not canceled, which is a bug in the Backend.
		t.cmd.Fail(sense.InternalTargetFailure)
	}
	t.stage = stageSending
	t.out.release() // the data-out has been consumed; data-in has its own buffer
	t.conn.enqueueStatus(t)
	t.leave()
}

// leave removes t from its task set and runs the tasks that waited for t.
func (t *Task) leave() {
	if t.set == nil {
		return
	}
	for _, w := range t.set.leave(t) {
		switch {
		case w.aborted:
		case w.stage == stageReady:
			w.ready()
		case w.stage == stageData:
			w.advance()
		}
	}
}

// retire recycles t, which ended without a status, and notifies the initiator if that reopened the window.
func (t *Task) retire() {
	s := t.s
	s.stats.Aborted++
	t.recycle()
	s.announce()
}

// abort ends t, whose aborted flag is set: now, or when t reaches Complete or Take.
func (t *Task) abort() {
	s := t.s
	s.tasks.forget(t)
	t.out.abandon(&s.tags)
	switch t.stage {
	case stageRunning:
		t.cancel()
		t.leave()
	case stageSending: // Take skips it
		s.cfg.Nexus.RestoreAttention(&t.cmd)
	case stageOrder:
		if _, waits := s.window.held[t.cmdSN]; waits {
			s.window.held[t.cmdSN] = held{skip: true}
		}
		t.retire()
	default:
		s.memory.forget(t)
		t.leave()
		t.retire()
	}
}
