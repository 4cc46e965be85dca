package probe

import (
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

const address = "10.0.0.2:7400"

// serve handles the connections to an address until the test ends, and returns the address.
func serve(t *testing.T, address string, handle func(net.Conn)) string {
	t.Helper()
	l, err := network.Listen(address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go func() {
				defer c.Close()
				c.SetDeadline(time.Now().Add(5 * time.Second))
				handle(c)
			}()
		}
	}()
	return l.Addr().String()
}

func daemon(c net.Conn) {
	c.Read(make([]byte, 1))
	Respond(c)
}

// pausingConn pauses before each write, because simnet delays only a reader that is already waiting.
type pausingConn struct{ net.Conn }

func (c pausingConn) Write(p []byte) (int, error) {
	time.Sleep(time.Millisecond)
	return c.Conn.Write(p)
}

func TestResults(t *testing.T) {
	hangs := func(c net.Conn) { io.Copy(io.Discard, c) }
	for name, c := range map[string]struct {
		handle func(net.Conn)
		fault  simnet.Fault
		delay  time.Duration
		want   Result
	}{
		"healthy":        {handle: daemon, want: Works},
		"not running":    {want: Refused},
		"hangs":          {handle: hangs, want: Accepted},
		"closes":         {handle: func(net.Conn) {}, want: Accepted},
		"large packets":  {handle: daemon, fault: simnet.LargePackets, want: SmallOnly},
		"cannot send":    {handle: daemon, fault: simnet.NoSend, want: Silent},
		"cannot receive": {handle: daemon, fault: simnet.NoReceive, want: Silent},
		"late":           {handle: func(c net.Conn) { daemon(pausingConn{c}) }, delay: 300 * time.Millisecond, want: Slow},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Test(t, func(t *testing.T) {
				n := simnet.Current()
				near, far := n.NewNode("10.0.0.1"), n.NewNode("10.0.0.2", 7400)
				if c.handle != nil {
					serve(t, address, c.handle)
				}
				if c.fault != "" {
					n.Impair(func(from, to *simnet.Node) bool { return from == near && to == far }, c.fault, 1)
				}
				n.Delay(near, far, c.delay)
				began := time.Now()
				if got := Run(t.Context(), near.Dial, address); got.Result != c.want || time.Since(began) > 2*stepMax {
					t.Errorf("got %+v after %v, want %s", got, time.Since(began), c.want)
				}
				n.Heal()
				time.Sleep(time.Minute) // the daemon's connections end
			})
		})
	}
}

// TestMTUOfRealConnection: both ends know the MTU of loopback.
func TestMTUOfRealConnection(t *testing.T) {
	got := Run(t.Context(), network.Dial, serve(t, "127.0.0.1:0", daemon))
	if !got.Result.Listens() || got.MTU < 1280 || got.Result == Works && got.PeerMTU != got.MTU {
		t.Errorf("got %+v", got)
	}
}

func TestPingFillsLargestPacket(t *testing.T) {
	for want, f := range map[string]Fault{
		"-s 8972 10.0.0.2 on m3": {Outcome: Outcome{MTU: 9216, PeerMTU: 9000}, Address: address},
		"-s 1452 fd00::2 on m3":  {Outcome: Outcome{MTU: 1500}, Address: "[fd00::2]:7400"},

		"-s 8972 ADDRESS on m3, with the address of m1": {},
	} {
		f.Result, f.Machine, f.Peers = SmallOnly, "m3", []string{"m1"}
		if got := f.Remedy(); !strings.Contains(got, want) {
			t.Errorf("%q is not in %q", want, got)
		}
	}
}
