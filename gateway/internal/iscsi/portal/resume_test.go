package portal

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu/pdutest"
	"github.com/ashlar-storage/ashlar/gateway/internal/sessionstate"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// busySession leaves a session with something of each kind that a handover carries. The returned function completes its
// commands.
func (g *gateway) busySession() (i *initiator, complete func()) {
	i = g.session(1, "MaxConnections=2", "FirstBurstLength=4096")
	data, _ := stamped(8192)
	i.rw(0x2a, 0, len(data), nil)
	i.must(pdu.OpR2T)
	i.manage(pdu.TMFAbortTask)
	i.must(pdu.OpTMFResponse)
	text := pdu.TextRequest{Continue: true, ITT: 50, TTT: pdu.ReservedTag, InitiatorSNs: i.sns()}
	i.write(pdutest.AppendHeader(nil, &text, 4), []byte("Send"))
	i.must(pdu.OpTextResponse)
	i.rw(0x2a, 0, len(data), data[:512])
	r2t := i.must(pdu.OpR2T)
	gap := i.sns()
	early, _ := stamped(512)
	ping := pdu.NOPOut{ITT: 51, TTT: pdu.ReservedTag}
	g.received(3*pdu.BHSLen+512+4+10, func() {
		i.rw(0x2a, 100, 512, early)
		ping.InitiatorSNs = i.sns()
		i.write(pdutest.AppendHeader(nil, &ping, 4), []byte("ping"))
		unknown := pdu.DataOut{Final: true, ITT: 52, TTT: 52}
		_, _ = i.nc.Write(append(pdutest.AppendHeader(nil, &unknown, 20), make([]byte, 10)...))
	})
	return i, func() {
		_, _ = i.nc.Write(make([]byte, 10))
		i.answerR2T(r2t, data)
		i.good()
		nop := pdu.NOPOut{ITT: 53, TTT: pdu.ReservedTag, InitiatorSNs: gap}
		i.write(pdutest.AppendHeader(nil, &nop, 0), nil)
		i.must(pdu.OpNOPIn)
		if a := i.must(pdu.OpNOPIn); string(a.data) != "ping" {
			g.t.Errorf("reply %q", a.data)
		}
		i.good()
		if !g.store.disk.holds(0, data) || !g.store.disk.holds(100*512, early) {
			g.t.Error("the data differs")
		}
	}
}

// damage calls f for each way in which it changes one field of m, at any depth, and leaves m as it was.
func damage(m protoreflect.Message, path string, f func(what string)) {
	fields := m.Descriptor().Fields()
	for n := range fields.Len() {
		field := fields.Get(n)
		name := path + "." + string(field.Name())
		had := m.Has(field)
		was := m.Get(field)
		if field.IsMap() {
			continue
		}
		if field.IsList() { // was changes with the field
			was = m.NewField(field)
			for k := range m.Get(field).List().Len() {
				was.List().Append(m.Get(field).List().Get(k))
			}
		}
		for k, v := range damagedValues(m, field) {
			m.Set(field, v)
			f(fmt.Sprintf("%s, value %d", name, k))
		}
		m.Clear(field)
		if !had {
			continue
		}
		f(name + ", cleared")
		m.Set(field, was)
		switch {
		case field.Message() == nil:
		case field.IsList():
			for k := range was.List().Len() {
				damage(was.List().Get(k).Message(), fmt.Sprint(name, k), f)
			}
		default:
			damage(was.Message(), name, f)
		}
	}
}

func damagedValues(m protoreflect.Message, field protoreflect.FieldDescriptor) (out []protoreflect.Value) {
	of := protoreflect.ValueOf
	was := m.Get(field)
	switch {
	case field.IsList():
		twice, more := m.NewField(field), m.NewField(field)
		for k := range 2 * was.List().Len() {
			twice.List().Append(was.List().Get(k / 2))
		}
		more.List().Append(more.List().NewElement())
		return []protoreflect.Value{twice, more}
	case field.Kind() == protoreflect.Uint32Kind:
		return []protoreflect.Value{of(uint32(was.Uint() + 1)), of(uint32(1 << 20)), of(uint32(math.MaxUint32))}
	case field.Kind() == protoreflect.BoolKind:
		return []protoreflect.Value{of(true)}
	case field.Kind() == protoreflect.BytesKind:
		return []protoreflect.Value{of([]byte{1}), of(bytes.Repeat([]byte{0xff}, len(was.Bytes())+48)), of(make([]byte, 70<<10))}
	}
	return nil
}

// TestResumeLeavesTheSocketsAlone gives Resume states with a damaged field. It must not panic, and whether it accepts
// one or not, the hosts' sockets can still be resumed from the true state.
func TestResumeLeavesTheSocketsAlone(t *testing.T) {
	g := newGateway(t, nil)
	_, complete := g.busySession()
	f := g.freeze()
	state, fds := g.state(f)
	g.exit(f)
	want := proto.CloneOf(state)
	refused := 0
	damage(state.ProtoReflect(), "", func(string) {
		g.newRegistry()
		p, err := Resume(g.cfg, g.registry, testLog(t), state, fds)
		if err != nil {
			refused++
			return
		}
		p.resumed.closeSockets()
	})
	if !proto.Equal(state, want) || refused < 100 {
		t.Fatalf("%d states were refused, or the state has changed", refused)
	}
	g.resume(state, fds)
	complete()
}

// runState resumes from state on new sockets, whose host acts and then leaves. The portal must not panic or leak.
func runState(t *testing.T, g *gateway, state *sessionstate.Portal, act func(*net.TCPConn)) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close() //nolint:errcheck // nothing is lost
	host, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer host.Close() //nolint:errcheck // nothing is lost
	nc, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	f := &Frozen{}
	_, _ = f.keep(l.(*net.TCPListener))
	_, _ = f.keep(nc.(*net.TCPConn))
	_ = nc.Close()
	g.t, g.store.t = t, t
	g.newRegistry()
	p, err := Resume(g.cfg, g.registry, testLog(t), state, f.fds)
	if err != nil {
		closeAll(f.fds)
		return
	}
	g.run(p)
	defer g.stop()
	act(host.(*net.TCPConn))
	_ = host.(*net.TCPConn).CloseWrite()
	_ = host.SetReadDeadline(time.Now().Add(30 * time.Second))
	if _, err := io.Copy(io.Discard, host); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the portal does not close the connection")
	}
}

// recorder keeps what is written to a connection.
type recorder struct {
	net.Conn
	sent *bytes.Buffer
}

func (r recorder) Write(p []byte) (int, error) {
	r.sent.Write(p)
	return r.Conn.Write(p)
}

// sampleState returns the state of a busy session, and what its host sends next.
func sampleState(t testing.TB) (g *gateway, state *sessionstate.Portal, input []byte) {
	g = newGateway(t, nil)
	i, complete := g.busySession()
	state = g.handOver((*gateway).exec)
	var sent bytes.Buffer
	i.nc = recorder{i.nc, &sent}
	complete()
	_ = i.nc.Close()
	g.stop()
	g.store.ended = nil // damaged states repeat writes
	return g, state, sent.Bytes()
}

// TestRunDamagedStates runs each state with a damaged field that Resume accepts.
func TestRunDamagedStates(t *testing.T) {
	g, state, input := sampleState(t)
	n := 0
	damage(state.ProtoReflect(), "", func(what string) {
		n++
		if !testing.Short() || n%5 == 0 {
			t.Run(what, func(t *testing.T) { runState(t, g, state, sends(input)) })
		}
	})
}

// TestResumeFromAnEarlierRelease runs the stored state of busySession, as the first release with a handover wrote it,
// with what its host sent next. Never rewrite these files; add new ones.
func TestResumeFromAnEarlierRelease(t *testing.T) {
	b, err := os.ReadFile("testdata/busy-session-1.binpb")
	input, inputErr := os.ReadFile("testdata/busy-session-1.input")
	state := new(sessionstate.Portal)
	if err := errors.Join(err, inputErr, proto.Unmarshal(b, state)); err != nil {
		t.Fatal(err)
	}
	g := newGateway(t, nil)
	g.stop()
	state.Sessions[0].Sockets[0].Unread = append(state.Sessions[0].Sockets[0].Unread, input...)
	runState(t, g, state, func(*net.TCPConn) {
		eventually(t, "both writes run", func() bool { return g.store.disk.calls.Load() == 2 })
	})
	if s := g.p.Stats(); s.ProtocolErrors+s.Session.Rejected+s.Session.Spoiled != 0 {
		t.Errorf("%+v", s)
	}
}

// sends returns a host for runState that sends input.
func sends(input []byte) func(*net.TCPConn) { return func(nc *net.TCPConn) { _, _ = nc.Write(input) } }

func FuzzResume(f *testing.F) {
	g, state, input := sampleState(f)
	seed, err := proto.Marshal(state)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(seed, input)
	f.Add([]byte("\b\x01"), []byte("0")) // The state names a connected socket as its listener.
	f.Fuzz(func(t *testing.T, b, input []byte) {
		if state := new(sessionstate.Portal); proto.Unmarshal(b, state) == nil && len(input) < 64<<10 {
			runState(t, g, state, sends(input))
		}
	})
}
