package simnet

import (
	"bytes"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/network"
)

func (l *link) impair(f Fault) {
	Current().Impair(func(from, to *Node) bool { return from == l.client && to == l.server }, f, 1)
}

// pass sends bytes, and waits up to a minute for them.
func pass(from, to net.Conn, size int) error {
	go from.Write(make([]byte, size))
	to.SetReadDeadline(time.Now().Add(time.Minute))
	_, err := io.ReadFull(to, make([]byte, size))
	return err
}

func TestLargePacketStallsOneDirection(t *testing.T) {
	Test(t, func(t *testing.T) {
		l := newLink(t)
		l.impair(LargePackets)
		wantError(t, pass(l.near, l.far, segmentMax), nil)
		wantError(t, pass(l.near, l.far, segmentMax+1), os.ErrDeadlineExceeded)
		wantError(t, pass(l.near, l.far, 1), os.ErrDeadlineExceeded)
		wantError(t, pass(l.far, l.near, 1), nil)
		_, err := l.dial(t)
		wantError(t, err, nil)

		l.near.(network.Conn).SetLinger(0)
		l.near.Close()
		time.Sleep(time.Millisecond)
		l.far.SetReadDeadline(time.Now().Add(time.Second))
		_, err = l.far.Read(make([]byte, 1))
		wantError(t, err, syscall.ECONNRESET)
	})
}

func TestEndWaitsBehindLargePacket(t *testing.T) {
	Test(t, func(t *testing.T) {
		l := newLink(t)
		l.impair(LargePackets)
		l.near.Write(make([]byte, 4096))
		l.near.Close()
		l.far.SetReadDeadline(time.Now().Add(time.Minute))
		_, err := l.far.Read(make([]byte, 1))
		wantError(t, err, os.ErrDeadlineExceeded)

		l.far.Write([]byte{1}) // a closed socket responds with a reset
		time.Sleep(time.Millisecond)
		l.far.SetReadDeadline(time.Now().Add(time.Second))
		_, err = l.far.Read(make([]byte, 1))
		wantError(t, err, syscall.ECONNRESET)
	})
}

func TestOneWayLinkLosesAcknowledgments(t *testing.T) {
	for _, f := range []Fault{NoSend, NoReceive} {
		Test(t, func(t *testing.T) {
			l := newLink(t)
			l.impair(f)
			mute, heard := l.near, l.far
			if f == NoReceive {
				mute, heard = heard, mute
			}
			wantError(t, pass(mute, heard, 1), os.ErrDeadlineExceeded)
			wantError(t, pass(heard, mute, 1), nil)
			wantError(t, pass(heard, mute, 1), os.ErrDeadlineExceeded)
			_, err := l.dial(t)
			wantError(t, err, os.ErrDeadlineExceeded)
		})
	}
}

func TestSlowLinkIsShared(t *testing.T) {
	Test(t, func(t *testing.T) {
		l := newLink(t)
		listener, err := network.Listen("10.0.0.2:81")
		wantError(t, err, nil)
		defer listener.Close()
		Current().NewNode("10.0.0.2", 81)
		Current().Impair(func(from, _ *Node) bool { return from == l.client }, Slow, 1)
		near, err := l.client.Dial(t.Context(), &net.Dialer{}, "10.0.0.2:81")
		wantError(t, err, nil)
		far, err := listener.Accept()
		wantError(t, err, nil)

		began := time.Now()
		var both sync.WaitGroup
		both.Go(func() { wantError(t, pass(l.near, l.far, 1_250_000), nil) })
		both.Go(func() { wantError(t, pass(near, far, 1_250_000), nil) })
		both.Wait()
		if took := time.Since(began).Round(time.Millisecond); took != 2*time.Second {
			t.Errorf("20 Mbit took %v", took)
		}
	})
}

func TestFaultsDelayDataButKeepIt(t *testing.T) {
	want := bytes.Repeat([]byte("0123456789"), 1<<17)
	for _, f := range Faults {
		Test(t, func(t *testing.T) {
			l := newLink(t)
			l.impair(f)
			began := time.Now()
			defer time.AfterFunc(time.Hour, Current().Heal).Stop()
			go func() {
				l.near.Write(want)
				l.near.Close()
			}()
			got, err := io.ReadAll(l.far)
			if err != nil || !bytes.Equal(got, want) {
				t.Errorf("%s: read %d of %d bytes: %v", f, len(got), len(want), err)
			}
			took := time.Since(began)
			permanent := f == LargePackets || f == NoSend || f == NoReceive
			if took < flapping[FlapFast].down || (took > time.Hour) != permanent || took > time.Hour+retransmitMax {
				t.Errorf("%s: it took %v", f, took)
			}
		})
	}
}
