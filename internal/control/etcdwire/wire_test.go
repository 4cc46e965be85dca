package etcdwire

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// Daemons of different releases exchange these bytes.
func TestFormat(t *testing.T) {
	want := &metav1.EtcdReply{Error: "no"}
	body, _ := proto.Marshal(want)
	var wire bytes.Buffer
	if err := Write(&wire, want); err != nil || wire.String() != "ASHE\x00\x00\x00\x04"+string(body) {
		t.Fatalf("wrote %q: %v", &wire, err)
	}
	wire.WriteString("raft")
	var got metav1.EtcdReply
	if err := Read(&wire, &got); err != nil || !proto.Equal(&got, want) || wire.String() != "raft" {
		t.Errorf("read %v, and left %q: %v", &got, &wire, err)
	}
}

func TestReadRejects(t *testing.T) {
	for wire, want := range map[string]string{
		"":                         "EOF",
		"ASHE\x00":                 "unexpected EOF",
		"ASHE\x00\x00\x00\x02\x08": "unexpected EOF",
		"ASHE\x00\x00\x00\x01\xff": "invalid wire-format",
		"ASHE\x00\x01\x00\x01":     "not a daemon",
		"HTTP\x00\x00\x00\x00":     "not a daemon",
	} {
		if err := Read(strings.NewReader(wire), &metav1.EtcdReply{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %s", wire, err, want)
		}
	}
}

func TestNames(t *testing.T) {
	name := NewName()
	if NameOf([]string{PeerURL(name)}) != name || name == NewName() {
		t.Errorf("the name %q has the URL %s", name, PeerURL(name))
	}
	if got := PeerURL("0123456789abcdef"); got != "unix://0123456789abcdef.ashlar:0" { // etcd stores it
		t.Errorf("the URL is %s", got)
	}
	for _, urls := range [][]string{nil, {name}, {Socket(name)}, {"http://127.0.0.1:2380"}, {PeerURL("../" + name)}, {PeerURL(name), PeerURL(name)}} {
		if got := NameOf(urls); got != "" {
			t.Errorf("%q have the name %q", urls, got)
		}
	}
}

// serve responds to each request at an address, or stays silent if reply is nil. It returns the number of requests.
func serve(t *testing.T, id *trust.Identity, address string, reply *metav1.EtcdReply) (requests *int) {
	t.Helper()
	listener, err := network.Listen(address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	requests = new(int)
	respond := func(raw net.Conn) {
		defer raw.Close()
		c, err := id.Accept(raw)
		if err != nil || Read(c, &metav1.EtcdRequest{}) != nil {
			return
		}
		if reply != nil {
			*requests++
			Write(c, reply)
		}
		io.Copy(c, c)
	}
	go func() {
		for raw, err := listener.Accept(); err == nil; raw, err = listener.Accept() {
			go respond(raw)
		}
	}()
	return requests
}

func member() *metav1.EtcdState {
	return &metav1.EtcdState{Phase: Member, Self: &metav1.EtcdPeer{Machine: "forged", MachineId: "forged", Address: "forged"}}
}

func TestOpen(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		id := trusttest.Closed(t).Machine(t, trust.Metaserver)
		const address = "10.0.0.1:2379"
		serve(t, id, address, &metav1.EtcdReply{State: member()})
		ctx, cancel := context.WithCancel(t.Context())
		c, state, err := Open(ctx, id, address, &metav1.EtcdRequest{})
		cancel()
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if self := state.GetSelf(); self.GetMachine() != "machine-1" || self.GetMachineId() != id.Machine().ID || self.GetAddress() != address {
			t.Errorf("the daemon is %v", self)
		}
		time.Sleep(time.Minute)
		echo := []byte("raft")
		c.Write(echo)
		if _, err := io.ReadFull(c, echo); err != nil {
			t.Errorf("the connection ends with its context: %v", err)
		}
	})
}

func TestCallFails(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		cluster := trusttest.Closed(t)
		id := cluster.Machine(t, trust.Metaserver)
		good := &metav1.EtcdReply{State: member()}
		serve(t, id, "10.0.0.1:1", &metav1.EtcdReply{State: member(), Error: "it has data"})
		serve(t, id, "10.0.0.2:1", &metav1.EtcdReply{})
		serve(t, id, "10.0.0.3:1", nil)
		call := func(from *trust.Identity, address string) (*metav1.EtcdState, error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return Call(ctx, from, address, &metav1.EtcdRequest{})
		}
		if state, err := call(id, "10.0.0.1:1"); state.GetSelf().GetMachine() != "machine-1" || err == nil || err.Error() != "it has data" {
			t.Errorf("a refusal: %v, %v", state, err)
		}
		if state, err := call(id, "10.0.0.2:1"); state != nil || err == nil {
			t.Errorf("a reply without a state: %v, %v", state, err)
		}
		if _, err := call(id, "10.0.0.3:1"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a silent daemon: %v", err)
		}
		if _, err := call(nil, "10.0.0.1:1"); err == nil || !strings.Contains(err.Error(), "no certificate") {
			t.Errorf("without a certificate: %v", err)
		}
		for address, other := range map[string]*trust.Identity{
			"10.0.0.4:1": cluster.Machine(t, trust.Gateway),
			"10.0.0.5:1": trusttest.Closed(t).Machine(t, trust.Metaserver),
		} {
			requests := serve(t, other, address, good)
			if _, err := call(id, address); err == nil || *requests > 0 {
				t.Errorf("%s, which is no metaserver of the cluster, got %d requests: %v", address, *requests, err)
			}
		}
	})
}

func TestAsk(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		id := trusttest.Closed(t).Machine(t, trust.Metaserver)
		requests := serve(t, id, "10.0.0.1:1", &metav1.EtcdReply{State: member()})
		serve(t, id, "10.0.0.2:1", &metav1.EtcdReply{State: member(), Error: "refused"})
		serve(t, id, "10.0.0.3:1", &metav1.EtcdReply{State: &metav1.EtcdState{Phase: Unmanaged, Self: &metav1.EtcdPeer{}}})
		serve(t, id, "10.0.0.4:1", nil)
		serve(t, id, "10.0.0.5:1", nil)
		began := time.Now()
		addresses := []string{"10.0.0.6:1", "10.0.0.5:1", "10.0.0.4:1", "10.0.0.3:1", "10.0.0.2:1", "10.0.0.1:1", "", "10.0.0.1:1"}
		var got []string
		for _, s := range Ask(t.Context(), id, addresses, &metav1.EtcdRequest{}) {
			got = append(got, s.GetSelf().GetAddress())
		}
		if !slices.Equal(got, []string{"10.0.0.1:1", "10.0.0.2:1"}) || *requests != 1 || time.Since(began) != AskMax {
			t.Errorf("got %q after %v, with %d requests to the first", got, time.Since(began), *requests)
		}
	})
}
