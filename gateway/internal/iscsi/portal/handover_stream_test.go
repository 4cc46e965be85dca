package portal

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu/pdutest"
)

var digestKeys = []string{"HeaderDigest=CRC32C", "DataDigest=CRC32C"}

// cutter is a connection that hands the gateway over after every step bytes that the portal has read from it.
type cutter struct {
	net.Conn
	g          *gateway
	next       continuation
	step, left int
}

func (c *cutter) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		n := min(c.left, len(rest))
		read := &c.g.p.counters.bytesIn
		want := read.Load() + uint64(n)
		if _, err := c.Conn.Write(rest[:n]); err != nil {
			return 0, err
		}
		for late := time.Now().Add(30 * time.Second); read.Load() < want; runtime.Gosched() {
			if time.Now().After(late) {
				c.g.t.Fatal("the portal does not read")
			}
		}
		rest = rest[n:]
		c.left -= n
		if c.left == 0 {
			c.g.handOver(c.next)
			c.left = c.step
		}
	}
	return len(p), nil
}

// script sends each kind of PDU, with data that is used and data that is discarded.
func (i *initiator) script(data []byte) {
	dataOut := func(h pdu.DataOut, from, to int) {
		h.BufferOffset = uint32(from)
		i.write(pdutest.AppendHeader(nil, &h, to-from), data[from:to])
	}
	write := func(itt pdu.ITT, final bool, immediate int) {
		h := pdu.SCSICommand{
			Final: final, Write: true, ITT: itt, ExpectedDataTransferLength: 1024, InitiatorSNs: i.sns(), CDB: [16]byte{0: 0x2a, 8: 2},
		}
		i.write(h.AppendHeader(nil, immediate), data[:immediate])
	}
	write(10, false, 101) // immediate, unsolicited and solicited data, with padding
	dataOut(pdu.DataOut{Final: true, ITT: 10, TTT: pdu.ReservedTag}, 101, 301)
	r := i.must(pdu.OpR2T)
	write(10, true, 50) // its tag is in use
	i.must(pdu.OpReject)
	dataOut(pdu.DataOut{ITT: 10, TTT: r.TTT()}, 301, 602)
	dataOut(pdu.DataOut{Final: true, ITT: 10, TTT: r.TTT(), DataSN: 1}, 602, 813)
	r = i.must(pdu.OpR2T)
	dataOut(pdu.DataOut{Final: true, ITT: 10, TTT: r.TTT()}, 813, 1024)
	i.good()

	i.itt = 11
	write(11, true, 0) // aborted, and its tag is used again before its data arrives
	late := i.must(pdu.OpR2T)
	i.manage(pdu.TMFAbortTask)
	i.must(pdu.OpTMFResponse)
	write(11, true, 512)
	r = i.must(pdu.OpR2T)
	dataOut(pdu.DataOut{Final: true, ITT: 11, TTT: late.TTT()}, 0, 41)
	dataOut(pdu.DataOut{ITT: 11, TTT: r.TTT(), DataSN: 1}, 512, 550) // out of order, so the write fails
	dataOut(pdu.DataOut{Final: true, ITT: 11, TTT: r.TTT(), DataSN: 2}, 550, 590)
	i.must(pdu.OpSCSIResponse)

	first := i.sns() // a ping waits for a read with an additional header segment
	ping := pdu.NOPOut{ITT: 12, TTT: pdu.ReservedTag, InitiatorSNs: i.sns()}
	i.write(pdutest.AppendHeader(nil, &ping, 7), data[:7])
	inquiry := pdu.SCSICommand{Final: true, Read: true, ITT: 13, ExpectedDataTransferLength: 36, InitiatorSNs: first, CDB: [16]byte{0: 0x12, 4: 36}, ExtendedCDB: []byte{0}}
	i.write(inquiry.AppendHeader(nil, 0), nil)
	i.readData()
	i.must(pdu.OpNOPIn)
	i.rw(0x28, 0, 1024, nil)
	if !bytes.Equal(i.readData(), data) {
		i.t.Error("the data differs")
	}
}

// TestHandoverAtEveryByte hands over at each offset of a scripted exchange. The host must receive the same bytes as
// without any handover.
func TestHandoverAtEveryByte(t *testing.T) {
	data, _ := stamped(1024)
	run := func(t *testing.T, digest bool, step int, next continuation) []byte {
		g := newGateway(t, nil)
		i := dial(t, g.p)
		keys := []string{"FirstBurstLength=512", "MaxBurstLength=512"}
		if digest {
			keys = append(keys, digestKeys...)
		}
		if err := i.login(testInitiator, 1, keys...); err != nil {
			t.Fatal(err)
		}
		i.digest = digest
		i.ready()
		var got bytes.Buffer
		i.in.Reset(io.TeeReader(i.nc, &got))
		i.nc = &cutter{Conn: i.nc, g: g, next: next, step: step, left: step}
		i.script(data)
		return got.Bytes()
	}
	step := 1
	if testing.Short() {
		step = 37
	}
	for _, digest := range []bool{false, true} {
		t.Run(fmt.Sprint("digest ", digest), func(t *testing.T) {
			t.Parallel()
			want := run(t, digest, 1<<30, nil)
			bothWays(t, func(t *testing.T, next continuation) {
				if got := run(t, digest, step, next); !bytes.Equal(got, want) {
					t.Errorf("got  %x\nwant %x", got, want)
				}
			})
		})
	}
}

// loader keeps a few random commands outstanding on one connection, and checks everything that it receives.
type loader struct {
	*initiator
	store *store
	rnd   *rand.Rand
	next  *atomic.Uint32 // CmdSN of the session
	max   pdu.CmdSN
	base  uint32    // the first block of its slots
	slots [3][]byte // what the volume holds
	open  map[pdu.ITT]*loaderCommand
}

const slotBlocks = 600

type loaderCommand struct {
	slot    int
	id      uint64 // of a write, else 0
	data    []byte
	aborted bool
}

func (l *loader) sns(immediate bool) pdu.InitiatorSNs {
	if immediate {
		return pdu.InitiatorSNs{CmdSN: pdu.CmdSN(l.next.Load()), ExpStatSN: l.stat}
	}
	return pdu.InitiatorSNs{CmdSN: pdu.CmdSN(l.next.Add(1) - 1), ExpStatSN: l.stat}
}

// start sends a command for a slot, and sometimes aborts it.
func (l *loader) start(slot int) {
	l.itt += 2
	blocks := 1 + l.rnd.IntN(1+l.rnd.IntN(slotBlocks))
	c := &loaderCommand{slot: slot}
	h := pdu.SCSICommand{
		Final: true, Read: true, Attr: pdu.TaskAttr(1 + l.rnd.IntN(6)/4*l.rnd.IntN(3)), ITT: l.itt,
		ExpectedDataTransferLength: uint32(blocks * 512), InitiatorSNs: l.sns(false), CDB: [16]byte{0x28},
	}
	binary.BigEndian.PutUint32(h.CDB[2:], l.base+uint32(slot*slotBlocks))
	binary.BigEndian.PutUint16(h.CDB[7:], uint16(blocks))
	l.open[l.itt] = c
	if l.rnd.IntN(2) == 0 {
		l.write(h.AppendHeader(nil, 0), nil)
		return
	}
	c.data, c.id = stamped(blocks * 512)
	burst := min(len(c.data), 8192)
	immediate := l.rnd.IntN(burst + 1)
	h.Final = immediate == burst || l.rnd.IntN(2) == 0
	h.Read = false
	h.Write = true
	h.CDB[0] = 0x2a
	l.write(h.AppendHeader(nil, immediate), c.data[:immediate])
	if !h.Final {
		d := pdu.DataOut{Final: true, ITT: l.itt, TTT: pdu.ReservedTag, BufferOffset: uint32(immediate)}
		l.write(pdutest.AppendHeader(nil, &d, burst-immediate), c.data[immediate:burst])
	}
	c.aborted = l.rnd.IntN(8) == 0
	if c.aborted {
		abort := pdu.TMFRequest{
			Immediate: true, Function: pdu.TMFAbortTask, ITT: l.itt + 1, ReferencedTaskTag: l.itt, RefCmdSN: h.CmdSN, InitiatorSNs: l.sns(true),
		}
		l.write(pdutest.AppendHeader(nil, &abort, 0), nil)
	}
}

// receive handles one PDU.
func (l *loader) receive() error {
	a, err := l.read()
	if err != nil {
		return err
	}
	op := a.Opcode()
	c := l.open[a.ITT()&^1]
	stat := pdu.StatSN(binary.BigEndian.Uint32(a.Header[24:]))
	last := pdu.CmdSN(binary.BigEndian.Uint32(a.Header[32:]))
	partial := op == pdu.OpDataIn && a.Header[1]&1 == 0
	if last.Less(l.max) || !partial && stat != l.stat || c == nil && op != pdu.OpNOPIn {
		return fmt.Errorf("%v for %v with StatSN %d and MaxCmdSN %d, after %d and %d", op, a.ITT(), stat, last, l.stat, l.max)
	}
	l.max = last
	switch op {
	case pdu.OpNOPIn:
		if !a.TTT().IsReserved() {
			l.answer(a)
		}
		return nil
	case pdu.OpR2T:
		l.answerR2T(a, c.data)
		return nil
	case pdu.OpDataIn:
		c.data = append(c.data, a.data...)
		if partial {
			return nil
		}
	}
	l.stat++
	if op == pdu.OpSCSIResponse && c.aborted { // the response to the abort follows
		return nil
	}
	delete(l.open, a.ITT()&^1)
	switch written := c.id != 0 && l.store.end(c.id); {
	case written:
		copy(l.slots[c.slot], c.data)
	case !c.aborted && (op != pdu.OpDataIn || !bytes.HasPrefix(l.slots[c.slot], c.data)):
		return fmt.Errorf("%v for %v with status %#x: the data was not written, or differs", op, a.ITT(), a.Header[3])
	}
	return nil
}

// run sends rounds of commands until stop is set.
func (l *loader) run(stop *atomic.Bool, rounds *atomic.Int64) error {
	for slot := range l.slots {
		l.slots[slot] = make([]byte, slotBlocks*512)
	}
	for ; !stop.Load(); rounds.Add(1) {
		for slot := range l.slots {
			l.start(slot)
		}
		for len(l.open) > 0 {
			if err := l.receive(); err != nil {
				return err
			}
		}
	}
	return nil
}

// loaders logs in with a session of n connections, which alternate between using digests and none.
func (g *gateway) loaders(n int, base *uint32) (all []*loader) {
	next := new(atomic.Uint32)
	for cid := range n {
		i := dial(g.t, g.p)
		keys := []string{"MaxConnections=4", "FirstBurstLength=8192", "MaxBurstLength=65536"}
		if cid > 0 {
			i.tsih = all[0].tsih
			i.cid = pdu.CID(cid)
			i.cmdSN = all[0].cmdSN
			keys = nil
		}
		digest := (n+cid)%2 == 0
		if digest {
			keys = append(keys, digestKeys...)
		}
		if err := i.login(testInitiator, byte(n), keys...); err != nil {
			g.t.Fatal(err)
		}
		i.digest = digest
		if cid == 0 {
			i.attention()
			i.stat++
			next.Store(uint32(i.cmdSN))
		}
		i.itt = pdu.ITT(cid+1) << 24
		all = append(all, &loader{
			initiator: i, store: g.store, rnd: rand.New(rand.NewPCG(uint64(n), uint64(cid))), next: next, max: i.cmdSN, base: *base,
			open: map[pdu.ITT]*loaderCommand{},
		})
		*base += 3 * slotBlocks
	}
	return all
}

// TestHandoverUnderLoad hands over at random moments, while sessions of one to four connections read, write and abort.
func TestHandoverUnderLoad(t *testing.T) {
	handovers := 400
	if testing.Short() {
		handovers = 15
	}
	g := newGateway(t, func(g *gateway) {
		g.store.proof = &backend.Proof{Arrival: true}
		g.store.delay.Store(new(func(context.Context) { time.Sleep(rand.N(2 * time.Millisecond)) }))
		g.cfg.Window = 16
	})
	var (
		stop    atomic.Bool
		rounds  atomic.Int64
		running sync.WaitGroup
		base    uint32
	)
	defer running.Wait()
	defer stop.Store(true)
	for n := 1; n <= 4; n++ {
		for _, l := range g.loaders(n, &base) {
			running.Go(func() {
				if err := l.run(&stop, &rounds); err != nil {
					t.Errorf("connection %d of %d: %v", l.cid, n, err)
				}
			})
		}
	}
	tasks := 0
	for n := 0; n < handovers && !t.Failed(); n++ {
		want := rounds.Load() + rand.N[int64](20)
		eventually(t, "the load continues", func() bool { return rounds.Load() >= want || t.Failed() })
		for _, s := range g.handOver([]continuation{(*gateway).exec, (*gateway).exec, (*gateway).thaw}[n%3]).GetSessions() {
			tasks += len(s.GetEngine().GetTasks())
		}
	}
	s := g.p.Stats().Session
	t.Logf("%d commands were carried; %+v", tasks, s)
	if tasks == 0 || s.Rejected+s.Spoiled+s.Failed != 4 { // the unit attentions of the logins
		t.Error("the load is not as intended")
	}
}
