package portal

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu/pdutest"
)

// writing logs in and starts a write that blocks. The test decides when fences complete.
func writing(t *testing.T, change func(*Config)) (*Portal, *backends, *initiator) {
	t.Helper()
	p, _, m := testServer(t, change)
	m.fences = make(chan func(), 8)
	gate := make(chan struct{})
	m.disks[testVolume].hold.Store(&gate)
	i := dial(t, p)
	if err := i.login(testInitiator, 1); err != nil {
		t.Fatal(err)
	}
	i.ready()
	i.rw(0x2a, 0, 512, random(512))
	eventually(t, "write", func() bool { return m.disks[testVolume].calls.Load() == 1 })
	return p, m, i
}

// TestLoginWaitsForFences: the login of a returning initiator completes only when none of its earlier commands can take effect.
func TestLoginWaitsForFences(t *testing.T) {
	for name, back := range map[string]func(p *Portal, i *initiator) error{
		"over a session that is there": func(p *Portal, i *initiator) error { return dial(i.t, p).login(testInitiator, 1) },
		"after its connection was lost": func(p *Portal, i *initiator) error {
			_ = i.nc.Close()
			eventually(i.t, "the connection is gone", func() bool { return p.Stats().Session.Fenced == 1 })
			return dial(i.t, p).login(testInitiator, 1)
		},
		"with a connection in place of another": func(p *Portal, i *initiator) error {
			_, err := i.more(p, 0)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			p, m, i := writing(t, nil)
			answered := make(chan error, 1)
			go func() { answered <- back(p, i) }()
			fenced := <-m.fences
			select {
			case err := <-answered:
				t.Errorf("answered before the write was fenced: %v", err)
			case <-time.After(50 * time.Millisecond):
			}
			fenced()
			if err := <-answered; err != nil {
				t.Error(err)
			}
		})
	}
}

// TestLoginWithoutFences: an unresponsive store delays a login by at most FenceTimeout.
func TestLoginWithoutFences(t *testing.T) {
	const bound = 100 * time.Millisecond
	p, _, _ := writing(t, func(c *Config) { c.FenceTimeout = bound })
	began := time.Now()
	next := dial(t, p)
	if err := next.login(testInitiator, 1); err != nil {
		t.Fatal(err)
	}
	if took := time.Since(began); took < bound {
		t.Errorf("answered after %v", took)
	}
}

// TestLogoutWaitsForFences: the response to a logout is sent once the write is fenced, and the connection is then closed.
func TestLogoutWaitsForFences(t *testing.T) {
	p, m, i := writing(t, nil)
	i.itt++
	h := pdu.LogoutRequest{ITT: i.itt, InitiatorSNs: i.sns()}
	i.write(pdutest.AppendHeader(nil, &h, 0), nil)
	fenced := <-m.fences
	time.Sleep(20 * time.Millisecond)
	if n := p.Stats().Conns; n != 1 {
		t.Errorf("%d connections before the write is fenced", n)
	}
	fenced()
	if a := i.must(pdu.OpLogoutResponse); a.Header[2] != byte(pdu.LogoutClosed) {
		t.Errorf("result %d", a.Header[2])
	}
	i.closed()
}
