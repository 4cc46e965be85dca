package portal

import (
	"context"
	"encoding/binary"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu/pdutest"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
	"github.com/ashlar-storage/ashlar/gateway/internal/sessionstate"
	"google.golang.org/protobuf/proto"
)

// store is the backend of all processes of a gateway. It fails the test if a command runs while the gateway is frozen,
// or if a write with an id runs twice or after its abort.
type store struct {
	backend.Backend
	t      testing.TB
	disk   *disk
	proof  *backend.Proof // nil: no liveness checks
	delay  atomic.Pointer[func(context.Context)]
	frozen atomic.Bool
	came   atomic.Int64
	// receipts takes the outcomes of backend.OnReceipt.
	receipts chan bool
	// fences takes the ends of fences while it is set.
	fences atomic.Pointer[chan func()]

	mu    sync.Mutex
	ended map[uint64]bool // by id: true if it was written, false if it was aborted first
}

func (s *store) enter(ctx context.Context) error {
	s.came.Add(1)
	if s.proof != nil {
		if err := s.proof.Await(ctx); err != nil {
			return err
		}
	}
	if delay := s.delay.Load(); delay != nil {
		(*delay)(ctx)
	}
	if s.frozen.Load() && ctx.Err() == nil {
		s.t.Error("a command runs in a frozen gateway")
	}
	return ctx.Err()
}

func (s *store) Read(ctx context.Context, p []byte, off int64) error {
	if err := s.enter(ctx); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.disk.Read(ctx, p, off)
}

func (s *store) Write(ctx context.Context, p []byte, off int64) error {
	if err := s.enter(ctx); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	id := binary.BigEndian.Uint64(p)
	if written, ok := s.ended[id]; ok {
		s.t.Errorf("write %d runs after its end (written before: %v)", id, written)
	}
	if s.ended != nil {
		s.ended[id] = true
	}
	return s.disk.Write(ctx, p, off)
}

func (s *store) CompareAndWrite(ctx context.Context, off int64, compare, write []byte) (int, error) {
	backend.OnReceipt(ctx, func(received bool) { s.receipts <- received })
	return s.disk.CompareAndWrite(ctx, off, compare, write)
}

// end records that the initiator has seen the end of a write, and reports whether it was written.
func (s *store) end(id uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	written := s.ended[id]
	s.ended[id] = written
	return written
}

// stall makes commands wait until they are canceled or the returned function is called.
func (s *store) stall() (resume func()) {
	gate := make(chan struct{})
	s.delay.Store(new(func(ctx context.Context) {
		select {
		case <-gate:
		case <-ctx.Done():
		}
	}))
	return func() { close(gate) }
}

// process is the store as one process of the gateway sees it.
type process struct {
	s    *store
	over atomic.Bool // the process has been replaced, so its fences reach nothing
}

func (p *process) Open(uint64, string) backend.Backend { return p.s }
func (*process) Release(backend.Backend)               {}

func (p *process) Abort(_ uint64, _ string, done func()) {
	if fences := p.s.fences.Load(); fences != nil && !p.over.Load() {
		*fences <- done
		return
	}
	p.s.mu.Lock() // waits for a write that is under way
	defer p.s.mu.Unlock()
	done()
}

var writeIDs atomic.Uint64

// stamped returns the data of a new write, and its id.
func stamped(n int) ([]byte, uint64) {
	id := writeIDs.Add(1)
	data := make([]byte, n)
	for at := 0; at < n; at += 8 {
		binary.BigEndian.PutUint64(data[at:], id+uint64(at)<<32)
	}
	return data, id
}

// gateway is a portal that is handed over again and again.
type gateway struct {
	t       testing.TB
	cfg     Config
	exports target.Config
	store   *store
	finish  time.Duration // for Freeze

	p        *Portal
	registry *target.Registry
	process  *process
	stop     func() // ends p, and checks it
}

func newGateway(t testing.TB, change func(*gateway)) *gateway {
	t.Helper()
	d := newDisk(16 << 20)
	g := &gateway{
		t: t, cfg: Default(), exports: exported("127.0.0.1:3260", int64(len(d.data)), 512), finish: 30 * time.Second,
		store: &store{Backend: d, t: t, disk: d, ended: map[uint64]bool{}, receipts: make(chan bool, 1)},
	}
	g.cfg.Addresses = []string{"127.0.0.1:0"}
	g.cfg.PingInterval = 0
	if change != nil {
		change(g)
	}
	g.newRegistry()
	p, err := New(g.cfg, g.registry, testLog(t))
	if err != nil {
		t.Fatal(err)
	}
	g.run(p)
	t.Cleanup(func() { g.stop() })
	return g
}

func (g *gateway) newRegistry() {
	g.process = &process{s: g.store}
	g.registry = target.New(g.process, testLimits)
	if err := g.registry.Apply(g.exports); err != nil {
		g.t.Fatal(err)
	}
}

func (g *gateway) run(p *Portal) {
	done := make(chan error, 1)
	go func() { done <- p.Run(context.Background()) }()
	process := g.process
	g.p, g.stop = p, sync.OnceFunc(func() {
		process.over.Store(true)
		p.shut()
		if err := <-done; err != nil {
			g.t.Error(err)
		}
		if s := p.Stats(); s.MemoryUsed != 0 || s.Panics != 0 || s.Conns != 0 {
			g.t.Errorf("after the end of a portal: %+v", s)
		}
	})
}

func (g *gateway) freeze() *Frozen {
	g.t.Helper()
	f, err := g.p.Freeze(g.t.Context(), g.finish)
	if err != nil {
		g.t.Fatal(err)
	}
	g.store.frozen.Store(true)
	return f
}

// state returns the state of f as another process reads it.
func (g *gateway) state(f *Frozen) (*sessionstate.Portal, []int) {
	g.t.Helper()
	state, fds, err := f.State()
	if err != nil {
		g.t.Fatal(err)
	}
	b, err := proto.Marshal(state)
	state = new(sessionstate.Portal)
	if err != nil || proto.Unmarshal(b, state) != nil {
		g.t.Fatal("the state cannot be encoded: ", err)
	}
	return state, fds
}

// exit ends the frozen process.
func (g *gateway) exit(f *Frozen) {
	g.process.over.Store(true)
	f.Discard()
	g.stop()
}

func (g *gateway) resume(state *sessionstate.Portal, fds []int) {
	g.t.Helper()
	g.newRegistry()
	p, err := Resume(g.cfg, g.registry, testLog(g.t), state, fds)
	if err != nil {
		g.t.Fatal(err)
	}
	g.store.frozen.Store(false)
	g.run(p)
}

// exec replaces the frozen process, and returns the state that it left.
func (g *gateway) exec(f *Frozen) *sessionstate.Portal {
	g.t.Helper()
	state, fds := g.state(f)
	g.exit(f)
	g.resume(state, fds)
	return state
}

// thaw continues as after a failed exec.
func (g *gateway) thaw(f *Frozen) *sessionstate.Portal {
	g.t.Helper()
	state, _ := g.state(f)
	g.store.frozen.Store(false)
	f.Thaw()
	return state
}

// continuation is a way in which a frozen gateway continues.
type continuation func(*gateway, *Frozen) *sessionstate.Portal

// bothWays runs a test with an exec, and with a failed one.
func bothWays(t *testing.T, test func(*testing.T, continuation)) {
	t.Run("exec", func(t *testing.T) { test(t, (*gateway).exec) })
	t.Run("thaw", func(t *testing.T) { test(t, (*gateway).thaw) })
}

// handOver freezes and continues the gateway, which must drop no session.
func (g *gateway) handOver(next continuation) *sessionstate.Portal {
	g.t.Helper()
	f := g.freeze()
	if len(f.Dropped) > 0 {
		g.t.Errorf("dropped: %v", f.Dropped)
	}
	return next(g, f)
}

// freezeInBackground starts a Freeze, and returns the function that waits for it.
func (g *gateway) freezeInBackground() func() *Frozen {
	var f *Frozen
	done := make(chan error, 1)
	go func() {
		var err error
		f, err = g.p.Freeze(g.t.Context(), g.finish)
		done <- err
	}()
	eventually(g.t, "the listener stops", g.p.listeners[0].accepting.asked.Load)
	eventually(g.t, "the listener stops", g.p.listeners[0].accepting.stop)
	return func() *Frozen {
		g.t.Helper()
		if err := <-done; err != nil {
			g.t.Fatal(err)
		}
		g.store.frozen.Store(true)
		return f
	}
}

// session logs in with a new session and takes its unit attention.
func (g *gateway) session(isid byte, keys ...string) *initiator {
	g.t.Helper()
	i := dial(g.t, g.p)
	if err := i.login(testInitiator, isid, keys...); err != nil {
		g.t.Fatal(err)
	}
	i.ready()
	return i
}

// received waits until the portal has read n more bytes than before send.
func (g *gateway) received(n int, send func()) {
	g.t.Helper()
	before := g.p.counters.bytesIn.Load()
	send()
	eventually(g.t, "the portal reads", func() bool { return g.p.counters.bytesIn.Load() >= before+uint64(n) })
}

// good reads a SCSI Response, which must be GOOD.
func (i *initiator) good() {
	i.t.Helper()
	if a := i.must(pdu.OpSCSIResponse); a.Header[3] != 0 {
		i.t.Fatalf("status %#x, sense %x", a.Header[3], a.data)
	}
}

// attention sends TEST UNIT READY, and returns the ASC and ASCQ of its unit attention, or 0.
func (i *initiator) attention() uint16 {
	i.t.Helper()
	i.itt++
	h := pdu.SCSICommand{Final: true, ITT: i.itt, InitiatorSNs: i.sns()}
	i.write(h.AppendHeader(nil, 0), nil)
	if a := i.must(pdu.OpSCSIResponse); a.Header[3] != 0 {
		return binary.BigEndian.Uint16(a.data[14:])
	}
	return 0
}

// manage sends an immediate task management function. ABORT TASK refers to the last command.
func (i *initiator) manage(f pdu.TMFFunction) {
	h := pdu.TMFRequest{
		Immediate: true, Function: f, ITT: 1 << 30, ReferencedTaskTag: i.itt, RefCmdSN: i.cmdSN - 1,
		InitiatorSNs: pdu.InitiatorSNs{CmdSN: i.cmdSN, ExpStatSN: i.stat},
	}
	i.write(pdutest.AppendHeader(nil, &h, 0), nil)
}
