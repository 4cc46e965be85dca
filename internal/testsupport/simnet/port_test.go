package simnet

import (
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/network"
)

// connections opens connections to a new node, each from a node of its own.
func connections(t *testing.T, count int) (server *Node, near, far []net.Conn) {
	t.Helper()
	server = Current().NewNode("10.0.1.1", 80)
	listener, err := network.Listen("10.0.1.1:80")
	wantError(t, err, nil)
	defer listener.Close()
	for n := range count {
		host := Current().NewHost(fmt.Sprint("10.0.2.", n+1))
		dialed, err := network.Dial(host.Context(t.Context()), &net.Dialer{}, "10.0.1.1:80")
		wantError(t, err, nil)
		accepted, err := listener.Accept()
		wantError(t, err, nil)
		near, far = append(near, dialed), append(far, accepted)
	}
	return server, near, far
}

func TestConnectionsSharePort(t *testing.T) {
	for _, rate := range []Rate{Mbit, 100 * Mbit, Gbit} {
		for _, count := range []int{1, 3, 40} {
			Test(t, func(t *testing.T) {
				server, near, far := connections(t, count)
				server.Port().SetRate(rate)
				each := min(int(rate)/8*10, 48<<20) / count
				began := time.Now()
				took := make([]time.Duration, count)
				var all sync.WaitGroup
				for n := range count {
					all.Go(func() {
						wantError(t, pass(near[n], far[n], each), nil)
						took[n] = time.Since(began)
					})
				}
				all.Wait()
				ideal := rate.Time(int64(each * count))
				// One connection may end early while others wait to retransmit. Without sharing, the median is at most 2/3.
				slices.Sort(took)
				median, last := took[count/2], took[count-1]
				t.Logf("%d bit/s, %d connections: median %v, last %v, ideally %v", rate, count, median, last, ideal)
				if last < ideal*99/100 || rate > Mbit && (last > ideal*11/10 || median < ideal*7/10) {
					t.Errorf("%d bit/s, %d connections: median %v, last %v, ideally %v", rate, count, median, last, ideal)
				}
				if sent, received := server.Port().Bytes(); sent != 0 || received != int64(each*count) {
					t.Errorf("the port counts %d bytes sent and %d received", sent, received)
				}
			})
		}
	}
}

// A small message waits for the port's queue, which is finite, but behind all earlier data of its own connection.
func TestFullPortDelaysSmallMessages(t *testing.T) {
	Test(t, func(t *testing.T) {
		server, near, far := connections(t, 13)
		server.Port().SetRate(100 * Mbit)
		var bulk sync.WaitGroup
		defer bulk.Wait()
		for n := 1; n < len(near); n++ {
			bulk.Go(func() { wantError(t, pass(near[n], far[n], 4<<20), nil) })
		}
		time.Sleep(time.Second)
		var took []time.Duration
		for range 50 {
			began := time.Now()
			wantError(t, pass(near[0], far[0], 100), nil)
			took = append(took, time.Since(began))
			time.Sleep(7 * time.Millisecond)
		}
		slices.Sort(took)
		if median := took[len(took)/2]; median < queueTime/2 || median > queueTime*3/2 {
			t.Errorf("the messages took %v", took)
		}
	})
}

func TestOutageLastsUntilRetransmission(t *testing.T) {
	const ms = time.Millisecond
	for outage, want := range map[time.Duration]time.Duration{100 * ms: 208 * ms, time.Second: 1664 * ms, 1700 * ms: 3328 * ms, 3 * time.Second: 3328 * ms} {
		for _, begin := range []func(*link){
			func(l *link) { l.server.Port().SetDown(true) },
			func(l *link) { l.impair(NoSend) },
		} {
			Test(t, func(t *testing.T) {
				l := newLink(t)
				begin(l)
				began := time.Now()
				time.AfterFunc(outage, Current().Heal)
				wantError(t, pass(l.near, l.far, 1), nil)
				if took := time.Since(began); took != want {
					t.Errorf("an outage of %v delays data by %v, want %v", outage, took, want)
				}
			})
		}
	}
}

func TestOutageSparesOwnAddress(t *testing.T) {
	Test(t, func(t *testing.T) {
		l := newLink(t)
		l.server.Port().SetDown(true)
		_, err := l.dial(t)
		wantError(t, err, os.ErrDeadlineExceeded)
		l.client = Current().NewNode("10.0.0.2")
		_, err = l.dial(t)
		wantError(t, err, nil)
	})
}

func TestPausedNodeAcknowledgesButDoesNotRespond(t *testing.T) {
	Test(t, func(t *testing.T) {
		l := newLink(t)
		l.server.Port().SetRate(Gbit)
		l.server.SetPaused(true)
		began := time.Now()
		time.AfterFunc(2*time.Second, func() { l.server.SetPaused(false) })
		go io.CopyN(l.far, l.far, 1)
		l.near.Write([]byte{1})
		time.Sleep(time.Millisecond)
		if acknowledged, waiting, _ := l.near.(*conn).Delivery(); acknowledged != 1 || waiting != 0 {
			t.Errorf("%d bytes are acknowledged, and %d wait", acknowledged, waiting)
		}
		_, err := l.near.Read(make([]byte, 1))
		wantError(t, err, nil)
		if took := time.Since(began).Round(time.Millisecond); took != 2*time.Second {
			t.Errorf("the response took %v", took)
		}
	})
}
