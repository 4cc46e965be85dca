package session

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/bufferpool"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
)

// Limits of a session that no configuration changes.
const (
	// WindowMax is the most commands that a session may have outstanding.
	WindowMax = 1024
	// WindowMin is the window that a session begins with while memory is short.
	WindowMin = 16
	// immediateMax bounds the SCSI commands for immediate delivery, which have no place in the window.
	immediateMax = 8
	// ConnMax bounds the connections of one session, even if more were negotiated.
	ConnMax = 8
	// r2tMax bounds the R2Ts outstanding for one command, even if more were negotiated.
	r2tMax = 8
	// deferredMax bounds the task management functions that wait for commands before them.
	deferredMax = 8
	// receiptsMax bounds the responses of a connection with a receipt to report.
	receiptsMax = 2 * WindowMax
	// queueMax is the number of PDUs waiting on a connection from which on it is congested.
	queueMax = 512
)

// Env is the gateway as a session sees it. Its methods are called with the session's mutex held. They return at
// once and do not call into a Session.
type Env interface {
	// Abort raises the fencing generation of the session's initiator on the backend behind lun. It calls done when
	// no cancelled write of that initiator can take effect there any more, even if other initiators write next.
	// done is called once, on any goroutine, perhaps before Abort returns.
	Abort(lun sam.LUN, done func())

	// ColdReset ends all sessions of the target, this one after its response was sent.
	ColdReset()
}

// Config describes a session.
type Config struct {
	// Login is the login of the first connection. A discovery session has SendTargets, NOP and logout only, and no Nexus.
	Login *login.Result

	Window int   // most commands outstanding, WindowMin..WindowMax; a session begins with WindowMin while memory is short
	Bytes  int64 // most bytes borrowed at a time beyond the reservation, at least bufferpool.SizeMax

	Pool  *bufferpool.Pool
	Nexus *scsi.Nexus
	Env   Env
	// Targets answers SendTargets.
	Targets login.TargetLister

	// Resets counts the resets of logical units by other sessions. It is raised on any goroutine, before the
	// AbortUnit call for the reset. Each command records the count on arrival, so that a reset does not end later
	// commands. Nil: there are no such resets.
	Resets *atomic.Uint32

	// Marks orders the proofs of the initiators of all sessions of the gateway; see Proof. Nil: the session has a
	// Marks of its own.
	Marks *backend.Marks
	// Prove is called by Proof.Await, on the goroutine of a task. It calls Conn.Prove with the mutex held, carries
	// out the Effects after that, and returns the channel of Conn.Prove. Nil: no command of the session uses a
	// Proof.
	Prove func(*Conn, backend.Mark) <-chan struct{}

	// Wake is called when memory was granted to the session, or a fence or reset has ended. The owner then calls
	// Memory. Wake is called on any goroutine, must not block and must not call into the Session.
	Wake func()
}

// Stats are the counters of a session since its start.
type Stats struct {
	Commands   uint64 // SCSI commands accepted
	Failed     uint64 // ... that ended with another status than GOOD and CONDITION MET
	ReadBytes  uint64 // data-in queued to be sent, bytes
	WriteBytes uint64 // data-out received, bytes
	R2Ts       uint64
	Aborted    uint64 // tasks that ended without a status
	Fenced     uint64 // raised fencing generations
	Rejected   uint64 // PDUs answered with Reject
	Dropped    uint64 // commands outside the window, repeated, or data of tasks that are gone
	Spoiled    uint64 // writes that failed because a Data-Out was missing or out of order
	MemoryWait uint64 // tasks that had to wait for memory
}

// Session is one I_T nexus in full feature phase. See the package comment for the rules of concurrency.
type Session struct {
	cfg Config
	// Frequently used parts of the login.
	params    login.Params
	discovery bool
	maxBurst  int // bytes

	conns   []*Conn
	window  window
	memory  memory
	tags    transferTags
	tasks   tasks
	manager taskManager
	fences  responseFences
	// wasReset gives the next status a fence: the status reports a reset by another nexus.
	wasReset bool

	effects Effects
	ctx     context.Context
	cancel  context.CancelFunc
	ended   bool
	quiet   bool // see Quiesce
	stats   Stats
	ticks   atomic.Uint32
}

// Effects are the actions that a Session requests after inputs. The owner carries them out after it has released
// the mutex.
type Effects struct {
	// Start are tasks to run. Call Run on each, on a goroutine of its own, and then Complete.
	Start []*Task
	// Write are connections that may have PDUs to Take, or are to be closed; see Conn.Take.
	Write []*Conn
}

// New makes a session without connections. It fails with bufferpool.ErrLimit when the pool has no room for it.
func New(cfg Config) (*Session, error) {
	if cfg.Window < WindowMin || cfg.Window > WindowMax {
		return nil, fmt.Errorf("session: window of %d commands is not %d..%d", cfg.Window, WindowMin, WindowMax)
	}
	if cfg.Bytes < bufferpool.SizeMax {
		return nil, fmt.Errorf("session: %d bytes for loans are less than the largest buffer", cfg.Bytes)
	}
	discovery := cfg.Login.Type == login.SessionDiscovery
	if !discovery && cfg.Nexus == nil {
		return nil, errors.New("session: a normal session needs a nexus")
	}
	if cfg.Resets == nil {
		cfg.Resets = new(atomic.Uint32)
	}
	if cfg.Marks == nil {
		cfg.Marks = new(backend.Marks)
	}
	s := &Session{
		cfg:       cfg,
		params:    cfg.Login.Params,
		discovery: discovery,
		maxBurst:  int(cfg.Login.Params.MaxBurstLength),

		tasks:  tasks{byTag: make(map[pdu.ITT]*Task), sets: make(map[sam.LUN]*taskSet)},
		memory: memory{pool: cfg.Pool, most: cfg.Bytes, slot: bufferpool.SizeMin},
	}
	s.manager.s = s
	if discovery {
		s.cfg.Window = WindowMin
	} else if s.params.ImmediateData || !s.params.InitialR2T {
		s.memory.slot = int(bufferpool.Size(int(s.params.FirstBurstLength)))
	}
	if err := s.memory.reserve(s.cfg.Window); err != nil {
		return nil, err
	}
	s.window.start(cfg.Login.ExpCmdSN, s.memory.slots, s.cfg.Window)
	s.memory.waiter.Wake, s.manager.pending.wake = cfg.Wake, cfg.Wake
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s, nil
}

// Numbers returns the next CmdSN that the session expects and the last that may be sent.
func (s *Session) Numbers() (exp, last pdu.CmdSN) { return s.window.exp, s.window.max }

// Window returns the number of commands that the session may have outstanding. While memory is short the window
// begins small, and grows when the initiator uses all of it.
func (s *Session) Window() int { return s.window.size }

// Stats returns the counters.
func (s *Session) Stats() Stats { return s.stats }

// Effects moves the requested actions into e, and reuses the slices of e.
func (s *Session) Effects(e *Effects) {
	for _, c := range s.conns {
		c.pingQuiet()
		c.pingReceipts()
	}
	e.Start, s.effects.Start = s.effects.Start, e.Start[:0]
	e.Write, s.effects.Write = s.effects.Write, e.Write[:0]
	for _, c := range e.Write {
		c.flagged = false
	}
}

// Errors of AddConn.
var (
	// ErrConns says that the session has as many connections as were negotiated.
	ErrConns = errors.New("session: all connections that were negotiated are in use")
	// ErrEnded says that the session is over, or about to be.
	ErrEnded = errors.New("session: the session has ended")
)

// AddConn adds the connection that has finished the login r. r must not have promised a higher MaxCmdSN than the
// session has given by now; a window of WindowMin at login is always right. A new connection replaces one of the
// same CID: the old one is dropped, and its tasks are aborted (RFC 7143 section 6.3.4). Answer the login when the
// Fences of the new connection are done.
func (s *Session) AddConn(r *login.Result) (*Conn, error) {
	if s.ended || s.quiet {
		return nil, ErrEnded
	}
	old := find(s.conns, r.CID)
	if old == nil && len(s.conns) >= min(ConnMax, int(s.params.MaxConnections)) {
		return nil, ErrConns
	}
	if old != nil {
		old.detach()
	}
	c := &Conn{
		s: s, cid: r.CID, fences: s.Fences(), text: login.NewExchange(r, s.cfg.Targets),
		sendQueue: sendQueue{
			s: s, maxSend: int(r.Params.InitiatorMaxRecvDataSegmentLength),
			statSN: r.StatSN, acked: r.StatSN, told: r.MaxCmdSN,
		},
	}
	c.sendQueue.conn, c.pinger.conn, c.ping = c, c, pdu.ReservedTag
	c.proven.Store(uint64(s.cfg.Marks.Now())) // its PDUs will be sent after its login was answered
	s.conns = append(s.conns, c)
	return c, nil
}

// Ended reports that the session has lost its last connection, or was ended. Tasks may still run, see Running.
func (s *Session) Ended() bool { return s.ended }

// Fences returns the fences of an ended session. Each channel is closed when the fenced writes can no longer take
// effect. The next login of the same name is answered then. Fences that an answer has already waited for in vain
// are left out.
func (s *Session) Fences() []<-chan struct{} { return doneChannels(s.manager.pending.recent()) }

// Running returns the number of tasks given out with Effects.Start and not yet passed to Complete.
func (s *Session) Running() int { return s.tasks.running }

// End ends the session at once. All tasks are aborted and fenced, queued PDUs are dropped, and every connection is
// to be closed. Running tasks must still be passed to Complete.
func (s *Session) End() {
	if s.ended {
		return
	}
	s.manager.abortWhere(anyTask)
	for _, c := range s.conns {
		c.drop()
	}
	s.finish()
}

// finish releases the resources of a session whose connections are gone.
func (s *Session) finish() {
	s.ended = true
	s.window.clear()
	s.memory.close()
	s.cancel()
	s.settle()
}

// settle gives the reservation back when no task can use it any more.
func (s *Session) settle() {
	if s.ended && s.tasks.running == 0 {
		s.memory.unreserve()
	}
}

// Cancel ends the contexts of all tasks. It is for an engine that panicked, whose End may have missed some.
func (s *Session) Cancel() { s.cancel() }

// Forfeit returns the memory of tasks that were lost because the engine panicked, and the reservation. Their
// buffers are not used again, because other goroutines may still hold them. A fence that is not done keeps no
// reference to the session.
func (s *Session) Forfeit() {
	s.memory.forfeit()
	s.manager.pending.detach()
}

// Complete takes back a task whose Run has returned.
func (s *Session) Complete(t *Task) {
	if t.stage != stageRunning {
		panic("session: completed a task that does not run")
	}
	s.tasks.running--
	t.executed()
	s.settle()
}

// Memory handles the Wake of the session: memory was granted, or a fence or reset has ended.
func (s *Session) Memory() {
	s.memory.pump()
	s.manager.pending.poll()
}

// Tick advances the time; it is called four times per second.
func (s *Session) Tick() {
	s.ticks.Add(1)
	s.fences.tick()
	for _, c := range s.conns {
		c.asked += min(c.asked, 1)
	}
	s.manager.pending.tick()
	s.window.narrow(&s.memory)
	s.fences.stir(s.conns)
}

// announce sends a NOP-In without a ping if the window is open and the initiator believes that it is closed.
func (s *Session) announce() {
	if s.ended || len(s.conns) == 0 || s.window.max.Less(s.window.exp) {
		return
	}
	for _, c := range s.conns {
		if !c.told.Less(s.window.exp) {
			return
		}
	}
	for _, c := range s.conns {
		if !c.closing && !c.Congested() {
			c.enqueueHeader(nopIn(pdu.ReservedTag), statNext)
			c.told = s.window.max
			return
		}
	}
}
