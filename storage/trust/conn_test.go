package trust_test

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

const patience = time.Minute

// meeting holds both ends of a connection, or the dialer's error.
type meeting struct {
	dialled, accepted *trust.Conn
	err               error
}

// meet connects one machine to another.
func meet(t *testing.T, from, to *trust.Identity, role trust.Role) meeting {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	accepted := make(chan *trust.Conn, 2)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			_ = nc.SetDeadline(time.Now().Add(patience))
			c, err := to.Accept(nc)
			if err != nil {
				_ = nc.Close()
				continue
			}
			accepted <- c
		}
	}()
	t.Cleanup(func() { _ = l.Close(); <-done })
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	c, err := from.Dial(ctx, &net.Dialer{}, l.Addr().String(), role)
	if err != nil {
		return meeting{err: err}
	}
	t.Cleanup(func() { _ = c.Close() })
	if _, err := c.Write([]byte("hello")); err != nil {
		return meeting{err: err}
	}
	for {
		select {
		case a := <-accepted:
			t.Cleanup(func() { _ = a.Close() })
			b := make([]byte, 5)
			if _, err := io.ReadFull(a, b); err != nil { // the dialer tried TLS with a server that does not use it
				continue
			}
			if string(b) != "hello" {
				continue
			}
			return meeting{c, a, nil}
		case <-time.After(patience):
			t.Fatal("nothing was accepted")
		}
	}
}

// TestCallers: the server distinguishes each kind of caller, and trusts only a valid machine of its cluster.
func TestCallers(t *testing.T) {
	c := trusttest.New(t, metav1.Access_ACCESS_MIXED)
	other := trusttest.New(t, metav1.Access_ACCESS_MIXED)
	server := c.Machine(t, trust.Chunkserver)
	open := func(dir string) *trust.Identity {
		i, err := trust.Open(dir, trust.Gateway, nil)
		if err != nil {
			t.Fatal(err)
		}
		return i
	}
	good := c.Machine(t, trust.Gateway)
	if m := meet(t, good, server, trust.Chunkserver); m.err != nil || m.accepted.Caller.ID != good.Machine().ID || !m.accepted.Caller.Has(trust.Gateway) ||
		m.accepted.Caller.Refused != nil || m.dialled.Caller.ID != server.Machine().ID {
		t.Errorf("a machine of the cluster: %+v", m)
	}
	if m := meet(t, nil, server, trust.Chunkserver); m.err != nil || m.accepted.Caller.Secure || m.accepted.Caller.ID != "" {
		t.Errorf("a caller without a certificate: %+v", m)
	}
	if m := meet(t, good, nil, trust.Chunkserver); m.err != nil || m.dialled.Caller.Secure {
		t.Errorf("a server without a certificate, in a cluster that is not closed: %+v", m)
	}
	if m := meet(t, good, server, trust.Metaserver); m.err == nil || !strings.Contains(m.err.Error(), "is not a metaserver") {
		t.Errorf("a server with another role: %v", m.err)
	}
	if m := meet(t, other.Machine(t, trust.Gateway), server, trust.Chunkserver); m.err == nil {
		t.Error("a server of another cluster was believed")
	}
	old := open(c.Dir(t, time.Now().Add(-trust.Life-24*time.Hour), trust.Gateway))
	if m := meet(t, old, server, trust.Chunkserver); m.err != nil || m.accepted.Caller.Refused == nil ||
		!strings.Contains(m.accepted.Caller.Refused.Error(), "expired on") {
		t.Errorf("a caller whose certificate has ended: %+v", m)
	}
	early := open(c.Dir(t, time.Now().Add(300*24*time.Hour), trust.Gateway))
	if m := meet(t, early, server, trust.Chunkserver); m.err != nil || m.accepted.Caller.Refused != nil {
		t.Errorf("a caller whose certificate is from the future: %+v", m)
	}
	if m := meet(t, good, early, trust.Chunkserver); m.err == nil {
		t.Error("a gateway was taken for a chunkserver")
	}
}

// TestForeignCaller: a certificate of another cluster is refused with its reason, even if the caller trusts this one.
func TestForeignCaller(t *testing.T) {
	c := trusttest.New(t, metav1.Access_ACCESS_MIXED)
	other := trusttest.New(t, metav1.Access_ACCESS_MIXED)
	other.State.Authorities = append(other.State.Authorities, c.State.Authorities...)
	m := meet(t, other.Machine(t, trust.Gateway), c.Machine(t, trust.Chunkserver), trust.Chunkserver)
	if m.err != nil || m.accepted.Caller.Refused == nil || !strings.Contains(m.accepted.Caller.Refused.Error(), "another cluster") {
		t.Errorf("%+v", m)
	}
}

// TestLearn: a new trust state closes the connections that it forbids and keeps the others. It survives a restart.
func TestLearn(t *testing.T) {
	c := trusttest.New(t, metav1.Access_ACCESS_MIXED)
	dir := c.Dir(t, time.Now(), trust.Chunkserver)
	server, err := trust.Open(dir, trust.Chunkserver, nil)
	if err != nil {
		t.Fatal(err)
	}
	stays, removed := c.Machine(t, trust.Gateway), c.Machine(t, trust.Gateway)
	a := meet(t, stays, server, trust.Chunkserver)
	b := meet(t, removed, server, trust.Chunkserver)
	clear := meet(t, nil, server, trust.Chunkserver)
	next := proto.CloneOf(c.State)
	next.Removed = []string{removed.Machine().ID}
	next.Revision = 2
	if err := server.Learn(next); err != nil {
		t.Fatal(err)
	}
	ended := func(m meeting) bool {
		_ = m.dialled.SetReadDeadline(time.Now().Add(200 * time.Millisecond))
		_, err := m.dialled.Read(make([]byte, 1))
		var late net.Error
		return !(errors.As(err, &late) && late.Timeout())
	}
	if ended(a) || !ended(b) || ended(clear) {
		t.Error("after a removal the wrong connections ended")
	}
	last := proto.CloneOf(next)
	last.Revision = 3
	last.Access = metav1.Access_ACCESS_CLOSED
	if err := server.Learn(last); err != nil {
		t.Fatal(err)
	}
	if err := server.Learn(next); err != nil || server.State().GetRevision() != 3 {
		t.Errorf("an older state: revision %d, %v", server.State().GetRevision(), err)
	}
	if !ended(a) || !ended(clear) {
		t.Error("a connection keeps the rights that it had before the cluster was closed")
	}
	again, err := trust.Open(dir, trust.Chunkserver, nil)
	if err != nil || !proto.Equal(again.State(), last) {
		t.Errorf("after a restart: %v, %v", again.State(), err)
	}
	if m := meet(t, removed, again, trust.Chunkserver); m.err != nil || m.accepted.Caller.Refused == nil {
		t.Errorf("a removed machine that comes back: %+v", m)
	}
}

// TestClosed: a machine of a closed cluster does not fall back to plaintext.
func TestClosed(t *testing.T) {
	c := trusttest.New(t, metav1.Access_ACCESS_CLOSED)
	if m := meet(t, c.Machine(t, trust.Gateway), nil, trust.Chunkserver); m.err == nil || !strings.Contains(m.err.Error(), "does not use TLS") {
		t.Errorf("%+v", m)
	}
}

// TestClear: both ends can leave TLS after any exchange, and no byte is lost.
func TestClear(t *testing.T) {
	c := trusttest.New(t, metav1.Access_ACCESS_CLOSED)
	for range 20 {
		m := meet(t, c.Machine(t, trust.Gateway), c.Machine(t, trust.Chunkserver), trust.Chunkserver)
		if m.err != nil {
			t.Fatal(m.err)
		}
		if _, err := m.accepted.Write([]byte("fine")); err != nil {
			t.Fatal(err)
		}
		a, err := m.accepted.Clear()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := a.Write([]byte("in the clear")); err != nil { // the other end has not read "fine" yet
			t.Fatal(err)
		}
		b := make([]byte, 4)
		if _, err := io.ReadFull(m.dialled, b); err != nil || string(b) != "fine" {
			t.Fatalf("%q, %v", b, err)
		}
		d, err := m.dialled.Clear()
		if err != nil {
			t.Fatal(err)
		}
		b = make([]byte, 12)
		if _, err := io.ReadFull(d, b); err != nil || string(b) != "in the clear" {
			t.Fatalf("%q, %v", b, err)
		}
	}
}

// TestInvitation: an invitation accepts only its own cluster, and still parses with the whitespace that an email adds.
func TestInvitation(t *testing.T) {
	c := trusttest.New(t, metav1.Access_ACCESS_MIXED)
	other := trusttest.New(t, metav1.Access_ACCESS_MIXED)
	v := &trust.Invitation{Metaservers: []string{"127.0.0.1:7400", "[::1]:7400"}, Secret: trust.NewSecret(), Authority: trust.Sum(c.State.GetAuthorities()[0])}
	text := v.String()
	got, err := trust.ParseInvitation("  " + text[:40] + "\r\n" + text[40:] + "\n")
	if err != nil || got.Secret != v.Secret || len(got.Metaservers) != 2 || got.Authority != v.Authority {
		t.Fatalf("%+v, %v", got, err)
	}
	if _, err := trust.ParseInvitation(text[:len(text)-3]); err == nil {
		t.Error("a part of an invitation was taken")
	}
	if m := meet(t, trust.Invited(got), c.Machine(t, trust.Metaserver), trust.Metaserver); m.err != nil || !m.accepted.Caller.Secure {
		t.Errorf("its own cluster: %+v", m)
	}
	if m := meet(t, trust.Invited(got), other.Machine(t, trust.Metaserver), trust.Metaserver); m.err == nil {
		t.Error("another cluster was taken")
	}
	if m := meet(t, trust.Invited(got), nil, trust.Metaserver); m.err == nil {
		t.Error("a metaserver without TLS was taken")
	}
}

// TestLineage: a user's context follows the successors of its authority, and no authority that only claims to be one.
func TestLineage(t *testing.T) {
	c := trusttest.New(t, metav1.Access_ACCESS_CLOSED)
	user := trust.User(&trust.Invitation{Authority: trust.Sum(c.Authority.Certificate.Raw)})
	for _, signed := range []bool{true, true, false} {
		next, err := trust.NewAuthority(c.ID, map[bool]*trust.Authority{true: c.Authority}[signed], time.Now())
		if err != nil {
			t.Fatal(err)
		}
		c.Former = append([][]byte{c.Authority.Certificate.Raw}, c.Former...)
		c.Authority = next
		m := meet(t, user, c.Machine(t, trust.Metaserver), trust.Metaserver)
		if (m.err == nil) != signed || (*user.Met() == trust.Sum(next.Certificate.Raw)) != signed {
			t.Errorf("signed by its predecessor: %v: %v", signed, m.err)
		}
	}
}

// TestLostCertificate: a machine without its certificate still knows that the cluster is closed.
func TestLostCertificate(t *testing.T) {
	dir := trusttest.New(t, metav1.Access_ACCESS_CLOSED).Dir(t, time.Now(), trust.Chunkserver)
	if err := os.Remove(dir + "/machine.pem"); err != nil {
		t.Fatal(err)
	}
	id, err := trust.Open(dir, trust.Chunkserver, nil)
	if _, refusal := id.Gate(&trust.Caller{}); err != nil || refusal == nil {
		t.Errorf("%v, %v", err, refusal)
	}
}
