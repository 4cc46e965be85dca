package stream

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// tap is a listener that passes one connection on, and keeps the bytes on their way to the server.
func tap(t *testing.T, server string) (address string, seen func() []byte) {
	lis, err := network.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	to := dialed(t, server)
	_ = to.SetDeadline(time.Time{})
	var all bytes.Buffer
	var wg sync.WaitGroup
	wg.Go(func() {
		from, err := lis.Accept()
		if err != nil {
			return
		}
		wg.Go(func() { _, _ = io.Copy(from, to); _ = from.Close() })
		_, _ = io.Copy(io.MultiWriter(&all, to), from)
	})
	seen = func() []byte {
		_ = lis.Close()
		_ = to.Close()
		wg.Wait()
		return all.Bytes()
	}
	t.Cleanup(func() { seen() })
	return lis.Addr().String(), seen
}

// machines returns a gateway and a chunkserver, each of which may know that data are to be encrypted.
func machines(t testing.TB, gatewayWants, serverWants bool) (gateway, server *trust.Identity) {
	c := trusttest.Closed(t)
	c.State.EncryptData = gatewayWants
	gateway = c.Machine(t, trust.Gateway)
	c.State.EncryptData = serverWants
	return gateway, c.Machine(t, trust.Chunkserver)
}

func serveAs(t testing.TB, id *trust.Identity, service Service) string {
	return serveAt(t, "127.0.0.1:0", id, service)
}

func serveAt(t testing.TB, address string, id *trust.Identity, service Service) string {
	lis, err := network.Listen(address)
	if err != nil {
		t.Fatal(err)
	}
	s := NewServer(lis, Config{Cluster: testCluster, Self: 3, Identity: id, Services: map[Purpose]Service{Chunk: service}})
	var wg sync.WaitGroup
	wg.Go(func() { _ = s.Run(t.Context()) })
	t.Cleanup(wg.Wait)
	return lis.Addr().String()
}

func dialAs(t testing.TB, id *trust.Identity, address string, take func([]byte) error) *running {
	c, err := Dial(t.Context(), id, address, good, testMax)
	if err != nil {
		t.Fatal(err)
	}
	return run(t, c, take)
}

// TestEncryption: frames are encrypted if one end wants it. They arrive whole, also when the socket is full.
func TestEncryption(t *testing.T) {
	sizes := []int{1, 4096, 16 << 10, sealMax - headerSize, sealMax, 8 << 20, 7, readSize + 1}
	for _, wants := range [][2]bool{{false, false}, {true, false}, {false, true}} {
		gateway, server := machines(t, wants[0], wants[1])
		address, seen := tap(t, serveAs(t, server, Service{Max: testMax, Serve: echo}))
		got := make(chan []byte, len(sizes))
		r := dialAs(t, gateway, address, func(b []byte) error { got <- bytes.Clone(b); return nil })
		r.lend = wants[0]
		for _, n := range sizes {
			r.put(patterned(n))
			r.Flush()
		}
		for _, n := range sizes {
			select {
			case b := <-got:
				if !bytes.Equal(b, patterned(n)) {
					t.Fatalf("%v: %d bytes became %d others", wants, n, len(b))
				}
			case <-time.After(patience):
				t.Fatalf("%v: no answer to %d bytes", wants, n)
			}
		}
		if wire := seen(); bytes.Contains(wire, patterned(4096)[:64]) == (wants[0] || wants[1]) || bytes.Contains(wire, []byte(magic)) {
			t.Errorf("%v: the wrong parts are in the clear", wants)
		}
	}
}

// TestEncryptionWithinMachine: a stream is in plaintext only if both its certificates and its addresses are those of one machine.
func TestEncryptionWithinMachine(t *testing.T) {
	for _, c := range []struct {
		name, from, to          string
		otherMachine, encrypted bool
	}{
		{name: "own disk", from: "10.0.0.1", to: "10.0.0.1"},
		{name: "own disk through a relay, or a copy of the machine", from: "10.0.0.2", to: "10.0.0.1", encrypted: true},
		{name: "another machine through an own relay", from: "10.0.0.1", to: "10.0.0.1", otherMachine: true, encrypted: true},
		{name: "loopback", from: "127.0.0.1", to: "127.0.0.1", encrypted: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			simnet.Test(t, func(t *testing.T) {
				client, server := machines(t, true, true)
				if !c.otherMachine {
					cluster := trusttest.Closed(t)
					cluster.State.EncryptData = true
					server = cluster.Machine(t, trust.Gateway, trust.Chunkserver)
					client = server
				}
				client.SetDialer(simnet.Current().NewNode(c.from).Dial)
				r := dialAs(t, client, serveAt(t, c.to+":0", server, Service{Max: testMax, Serve: echo}), nil)
				if got := r.cipher != nil; got != c.encrypted {
					t.Errorf("encrypted: %v", got)
				}
			})
		})
	}
}

// TestLateEncrypted: a batch that waited behind a sign of life is late, although TLS gives it out in a read of its own.
func TestLateEncrypted(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		gateway, server := machines(t, true, true)
		sent, ended := make(chan struct{}), make(chan error, 1)
		r := dialAs(t, gateway, serveAs(t, server, Service{Max: testMax, LateMax: 3 * tick, Serve: func(ctx context.Context, c *Conn) {
			<-sent
			ended <- c.Run(ctx, &lines{}, func([]byte) error { return errors.New("it was taken") }, nil)
		}}), nil)
		time.Sleep(2 * tick)
		r.put(patterned(10))
		r.Flush()
		time.Sleep(3 * tick)
		close(sent)
		if err := <-ended; !errors.Is(err, errLate) {
			t.Error(err)
		}
	})
}

// BenchmarkStream sends a batch, and waits for an answer of one byte.
func BenchmarkStream(b *testing.B) {
	answer := func(ctx context.Context, c *Conn) {
		l := &lines{}
		_ = c.Run(ctx, l, func([]byte) error { l.put([]byte{1}); c.Flush(); return nil }, nil)
	}
	for _, size := range []int{4 << 10, 1 << 20} {
		for _, mode := range []string{"clear", "authenticated", "encrypted"} {
			b.Run(fmt.Sprintf("%dKiB/%s", size>>10, mode), func(b *testing.B) {
				var gateway, server *trust.Identity
				if mode != "clear" {
					gateway, server = machines(b, mode == "encrypted", false)
				}
				got := make(chan struct{}, 1)
				p := patterned(size)
				r := dialAs(b, gateway, serveAs(b, server, Service{Max: testMax, Serve: answer}), func([]byte) error { got <- struct{}{}; return nil })
				b.SetBytes(int64(size))
				for b.Loop() {
					r.put(p)
					r.Flush()
					<-got
				}
			})
		}
	}
}
