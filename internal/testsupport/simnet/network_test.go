package simnet

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/network"
)

const serverAddress = "10.0.0.2:80"

// link is two nodes with one connection between them.
type link struct {
	client, server *Node
	near, far      net.Conn
}

func newLink(t *testing.T) *link {
	t.Helper()
	l := &link{client: Current().NewNode("10.0.0.1"), server: Current().NewNode("10.0.0.2", 80)}
	listener, err := network.Listen(serverAddress)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	if l.near, err = l.dial(t); err != nil {
		t.Fatal(err)
	}
	if l.far, err = listener.Accept(); err != nil {
		t.Fatal(err)
	}
	return l
}

func (l *link) dial(t *testing.T) (net.Conn, error) {
	return l.client.Dial(t.Context(), &net.Dialer{Timeout: time.Second}, serverAddress)
}

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestDataLargerThanSocket(t *testing.T) {
	Test(t, func(t *testing.T) {
		l := newLink(t)
		want := bytes.Repeat([]byte("0123456789"), 1<<19)
		go func() {
			l.near.Write(want)
			l.near.Close()
		}()
		if got, err := io.ReadAll(l.far); err != nil || !bytes.Equal(got, want) {
			t.Errorf("read %d of %d bytes: %v", len(got), len(want), err)
		}
	})
}

func TestCutDelaysDataAndEnd(t *testing.T) {
	Test(t, func(t *testing.T) {
		l := newLink(t)
		Current().Cut(l.client, l.server)
		l.near.Write([]byte("late"))
		l.near.Close()
		l.far.SetReadDeadline(time.Now().Add(time.Hour))
		_, err := l.far.Read(make([]byte, 1))
		wantError(t, err, os.ErrDeadlineExceeded)
		_, err = l.dial(t)
		wantError(t, err, os.ErrDeadlineExceeded)
		// With TCP, a write never fails while the read waits. gRPC would spin on such a connection.
		l.far.SetWriteDeadline(time.Now().Add(time.Second))
		_, err = l.far.Write(make([]byte, 16<<20))
		wantError(t, err, os.ErrDeadlineExceeded)

		l.far.SetReadDeadline(time.Time{})
		time.AfterFunc(time.Minute, Current().Heal)
		got := make([]byte, 4)
		if _, err := io.ReadFull(l.far, got); err != nil || string(got) != "late" {
			t.Errorf("read %q: %v", got, err)
		}
	})
}

func TestKill(t *testing.T) {
	Test(t, func(t *testing.T) {
		l := newLink(t)
		for _, node := range []*Node{l.server, l.client} {
			node.Kill()
			_, err := l.dial(t)
			wantError(t, err, syscall.ECONNREFUSED)
			if node == l.server {
				_, err = l.near.Read(make([]byte, 1))
				wantError(t, err, io.EOF)
			}
			node.Revive()
			_, err = l.dial(t)
			wantError(t, err, nil)
		}
	})
}

func TestEachBubbleHasItsOwnNetwork(t *testing.T) {
	for range 2 {
		Test(t, func(t *testing.T) {
			_, err := network.Listen(serverAddress)
			wantError(t, err, nil)
			_, err = network.Listen(serverAddress)
			wantError(t, err, syscall.EADDRINUSE)
		})
	}
	l, err := network.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if _, ok := l.(*net.TCPListener); !ok {
		t.Errorf("outside a bubble, a listener is a %T", l)
	}
}

// The watchdog and the choice of the network depend on the format of the runtime's stack traces.
func TestBlockersFindContendedMutex(t *testing.T) {
	var mu sync.Mutex
	mu.Lock()
	var id string
	var started sync.Mutex
	started.Lock()
	var found []string
	var inspector sync.WaitGroup
	inspector.Go(func() {
		defer mu.Unlock()
		started.Lock()
		for deadline := time.Now().Add(time.Minute); len(found) == 0 && time.Now().Before(deadline); time.Sleep(time.Millisecond) {
			found = blockers(goroutines(id))
		}
	})
	synctest.Test(t, func(*testing.T) {
		id = bubble()
		started.Unlock()
		mu.Lock()
	})
	inspector.Wait()
	if len(found) != 1 || !strings.Contains(found[0], "TestBlockersFindContendedMutex") {
		t.Errorf("found %q", found)
	}
}
