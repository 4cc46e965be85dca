package session

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// elsewhere is a backend that other gateways serve too. Each reset waits until its function in told is called.
type elsewhere struct {
	*disk
	told  []func()
	err   error  // the result of writes
	learn func() // delivers new reservations
}

func (e *elsewhere) Write(context.Context, []byte, int64) error { return e.err }

func (*elsewhere) Reserve(context.Context, *reservation.Request) (reservation.Status, error) {
	return reservation.Good, nil
}

func (*elsewhere) Reservations(context.Context) (*backend.Reservations, error) { return nil, nil }

func (*elsewhere) EndLegacy(*reservation.Request) {}

func (e *elsewhere) Reset(_ *reservation.Request, done func()) { e.told = append(e.told, done) }

func (e *elsewhere) Refresh(context.Context, *backend.Reservations) error {
	e.learn()
	return nil
}

// newElsewhere returns a session whose two logical units share one backend.
func newElsewhere(t *testing.T) (*peer, *elsewhere) {
	t.Helper()
	p := newPeer(t, defaults())
	e := &elsewhere{disk: p.disk}
	maps := p.luns.Mappings()
	for i := range maps {
		maps[i].Backend = e
		maps[i].Unit.SetReservations(&backend.Reservations{Access: 1, State: &reservation.State{Version: 1}})
	}
	if err := p.luns.Update(maps...); err != nil {
		t.Fatal(err)
	}
	return p, e
}

// answers drains the PDUs that c sends, and returns the opcode and task tag of each.
func (p *peer) answers(t *testing.T, c *Conn) []string {
	t.Helper()
	var out []string
	p.take(t, c, func(u *PDU) { out = append(out, fmt.Sprintf("%v %d", u.Header.Opcode(), u.Header.ITT())) })
	return out
}

func (p *peer) manage(t *testing.T, f pdu.TMFFunction, itt pdu.ITT, sn uint32) {
	t.Helper()
	r := pdu.TMFRequest{Immediate: true, Function: f, ITT: itt, InitiatorSNs: pdu.InitiatorSNs{CmdSN: pdu.CmdSN(firstSN).Add(sn)}}
	if err := p.send(p.conns[0], header(&r, 0), nil, nil); err != nil {
		t.Fatal(err)
	}
}

// TestResetWaits: the response to a reset waits until the other gateways have been notified. Other commands complete in the
// meantime.
func TestResetWaits(t *testing.T) {
	p, e := newElsewhere(t)
	c := p.conns[0]
	p.manage(t, pdu.TMFLogicalUnitReset, 1, 0)
	tur := pdu.SCSICommand{Final: true, ITT: 2, InitiatorSNs: pdu.InitiatorSNs{CmdSN: firstSN}}
	if err := p.send(c, header(&tur, 0), nil, nil); err != nil {
		t.Fatal(err)
	}
	if got := p.answers(t, c); !slices.Equal(got, []string{fmt.Sprintf("%v 2", pdu.OpSCSIResponse)}) || len(e.told) != 1 {
		t.Fatalf("answered %v, %d to be told", got, len(e.told))
	}
	e.told[0]()
	p.settle()
	tmf := fmt.Sprintf("%v ", pdu.OpTMFResponse)
	if got := p.answers(t, c); !slices.Equal(got, []string{tmf + "1"}) {
		t.Fatalf("answered %v", got)
	}
	p.manage(t, pdu.TMFTargetWarmReset, 3, 1)
	for i, told := range e.told[1:] {
		if got := p.answers(t, c); len(got) != 0 {
			t.Fatalf("answered %v with %d of %d told", got, i, len(e.told)-1)
		}
		told()
		p.settle()
	}
	if got := p.answers(t, c); !slices.Equal(got, []string{tmf + "3"}) || len(e.told) != 3 {
		t.Fatalf("answered %v, %d were told", got, len(e.told))
	}
	p.manage(t, pdu.TMFLogicalUnitReset, 4, 1)
	for range FenceTicks { // the reset never completes
		p.s.Tick()
	}
	result := pdu.TMFComplete
	p.take(t, c, func(u *PDU) { result = pdu.TMFResult(u.Header[2]) })
	if result != pdu.TMFRejected {
		t.Fatalf("answered %v", result)
	}
	for i := range pendingResponsesMax + 1 {
		p.manage(t, pdu.TMFLogicalUnitReset, pdu.ITT(10+i), 1)
	}
	if got := p.answers(t, c); !slices.Equal(got, []string{fmt.Sprint(tmf, 10+pendingResponsesMax)}) {
		t.Fatalf("of too many resets %v were answered", got)
	}
	c.Lost()
	for _, told := range e.told {
		told()
	}
	p.settle()
	p.over(t)
}

// TestResetElsewhere: a command that a reset through another gateway has aborted gets no status, and frees its slot in the window.
func TestResetElsewhere(t *testing.T) {
	p, e := newElsewhere(t)
	c := p.conns[0]
	e.err = backend.ErrAccessChanged
	unit := p.luns.Mappings()[0].Unit
	next := unit.Reservations().State.Apply(&reservation.Request{Action: reservation.UnitReset, Nexus: reservation.Nexus{Port: 9}}).State
	next.AbortResets(1, 0)
	h := pdu.SCSICommand{
		Final: true, Write: true, ITT: 1, ExpectedDataTransferLength: blockSize, CDB: rw10(0x2A, 0, 1),
		InitiatorSNs: pdu.InitiatorSNs{CmdSN: firstSN},
	}
	e.learn = func() { unit.SetReservations(&backend.Reservations{Access: 2, State: next}) }
	p.hold = true
	if err := p.send(c, header(&h, blockSize), nil, make([]byte, blockSize)); err != nil {
		t.Fatal(err)
	}
	if n := p.finish(1); n != 1 {
		t.Fatalf("%d tasks", n)
	}
	if got := p.answers(t, c); len(got) != 0 || p.s.window.active != 0 || p.s.stats.Aborted != 1 {
		t.Errorf("answered %v, %d active, %d aborted", got, p.s.window.active, p.s.stats.Aborted)
	}
	p.over(t)
}

// TestResetOfWhatGoes: if a logical unit is unmapped while its reset aborts commands, the response says that the LUN does not exist,
// and the reset does not stay pending.
func TestResetOfWhatGoes(t *testing.T) {
	p, e := newElsewhere(t)
	c := p.conns[0]
	p.hold = true
	h := pdu.SCSICommand{
		Final: true, Write: true, Attr: pdu.AttrSimple, ITT: 1, ExpectedDataTransferLength: blockSize, CDB: rw10(0x2a, 0, 1),
		InitiatorSNs: pdu.InitiatorSNs{CmdSN: firstSN},
	}
	if err := p.send(c, header(&h, blockSize), nil, make([]byte, blockSize)); err != nil {
		t.Fatal(err)
	}
	p.aborted = func() {
		p.aborted = nil
		if err := p.luns.Update(p.luns.Mappings()[1:]...); err != nil {
			t.Error(err)
		}
	}
	p.manage(t, pdu.TMFLogicalUnitReset, 2, 1)
	result := pdu.TMFResult(0xff)
	p.take(t, c, func(u *PDU) { result = pdu.TMFResult(u.Header[2]) })
	if result != pdu.TMFNoSuchLUN || p.s.manager.pending.waiting() != 0 || len(e.told) != 0 || p.aborted != nil {
		t.Errorf("answered %v, %d wait, %d told elsewhere", result, p.s.manager.pending.waiting(), len(e.told))
	}
	p.over(t)
}
