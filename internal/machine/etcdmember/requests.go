package etcdmember

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// serveCaller serves a connection to the port: an etcd client, or a request.
func (d *Daemon) serveCaller(ctx context.Context, c *trust.Conn) {
	first := make([]byte, len(etcdwire.Magic))
	if _, err := io.ReadFull(c, first); err != nil {
		return
	}
	c.Unread(first)
	if string(first) != etcdwire.Magic {
		d.serveClient(ctx, c)
		return
	}
	var q metav1.EtcdRequest
	if !c.Caller.Certified() || !c.Caller.Has(trust.Metaserver) || etcdwire.Read(c, &q) != nil { // also in a mixed cluster
		return
	}
	_ = c.SetDeadline(time.Time{})
	refusal := errors.New("the request has no state")
	if from := q.GetFrom(); from.GetSelf() != nil {
		from.Self.MachineId, from.Self.Machine = c.Caller.ID, c.Caller.Name
		refusal = d.peers.meet(from)
	}
	if q.GetRequireContacts() {
		d.requireContacts()
	}

	var err error
	switch {
	case q.GetConnect() != "" && refusal != nil:
		err = refusal
	case q.GetConnect() != "":
		d.servePeer(ctx, c, &q)
		return
	case q.GetJoin() != nil:
		err = d.do(ctx, func() error { return d.join(q.GetJoin()) })
	case q.GetRestored() != "":
		err = d.do(ctx, func() error { return d.restored(q.GetRestored()) })
	case q.GetRetire() != "":
		err = d.do(ctx, func() error { return d.retireNamed(q.GetRetire()) })
	}
	d.reply(c, err)
}

// serveRemoved tells the member on a removed machine that a recovery has replaced its cluster. Otherwise the machines
// that were removed after a recovery could return with a quorum and a metaserver of their own, and never find out.
// The request has no effect here.
func (d *Daemon) serveRemoved(c net.Conn) {
	var q metav1.EtcdRequest
	if etcdwire.Read(c, &q) != nil {
		return
	}
	if s := d.state(); s.GetPhase() == etcdwire.Member && replaces(s, q.GetFrom()) {
		told := &metav1.EtcdState{Self: &metav1.EtcdPeer{}, Phase: s.GetPhase(), ClusterId: s.GetClusterId(), Generation: s.GetGeneration()}
		_ = etcdwire.Write(c, &metav1.EtcdReply{State: told, Error: trust.ErrRemoved.Error()}) // the caller retries
	}
}

// serveClient forwards an etcd client. If etcd does not serve, it closes the connection, so the client tries another
// member.
func (d *Daemon) serveClient(ctx context.Context, c *trust.Conn) {
	d.mu.Lock()
	serving := d.mu.serving
	d.mu.Unlock()
	if serving != nil {
		defer context.AfterFunc(serving, func() { _ = c.Close() })()
		d.proxy.forwardClient(ctx, c)
	}
}

// servePeer forwards the peer protocol of another member.
func (d *Daemon) servePeer(ctx context.Context, c net.Conn, q *metav1.EtcdRequest) {
	if s := d.state(); q.GetConnect() != s.GetSelf().GetName() || !etcdwire.SameCluster(s, q.GetFrom()) {
		d.reply(c, errors.New("that member does not run here"))
		return
	}
	etcd, err := d.proxy.dial(ctx, peerSocket)
	d.reply(c, err)
	if err == nil {
		splice(ctx, d.peers.watch(c, q.GetFrom().GetSelf().GetName()), etcd)
	}
}

func (d *Daemon) reply(c net.Conn, err error) {
	r := &metav1.EtcdReply{State: d.state()}
	if err != nil {
		r.Error = err.Error()
	}
	_ = c.SetWriteDeadline(time.Now().Add(handshakeMax))
	_ = etcdwire.Write(c, r) // the caller retries
}

// do runs an action in the goroutine of Run.
func (d *Daemon) do(ctx context.Context, action func() error) error {
	done := make(chan error, 1)
	select {
	case d.actions <- func() { done <- action() }:
		return <-done
	case <-ctx.Done():
		return ctx.Err()
	}
}

// join accepts an assignment. A later one replaces it until etcd runs, because etcd needs the exact membership.
func (d *Daemon) join(a *metav1.EtcdAssignment) error {
	s := proto.CloneOf(d.mu.state)
	switch name := s.GetSelf().GetName(); {
	case a.GetName() != name || etcdwire.Find(a.GetMembers(), name) == nil:
		return errors.New("the assignment is for another directory")
	case slices.ContainsFunc(a.GetMembers(), func(m *metav1.EtcdPeer) bool { return !etcdwire.ValidName(m.GetName()) }):
		return errors.New("the assignment has an invalid name")
	case d.mu.etcd != nil, s.GetPhase() != etcdwire.Idle && s.GetPhase() != etcdwire.Joining:
		return nil
	}
	s.Phase = etcdwire.Joining
	s.ClusterId = a.GetClusterId()
	s.Generation = a.GetGeneration()
	s.Members = a.GetMembers()
	if err := d.save(s); err != nil {
		return err
	}
	d.peers.forgetNewest()
	d.setState(s)
	return nil
}

// retireNamed retires the member, unless the request is about an earlier directory.
func (d *Daemon) retireNamed(name string) error {
	if s := d.mu.state; name == s.GetSelf().GetName() && s.GetPhase() != etcdwire.Idle {
		d.failed = d.retire("it is no longer part of the cluster's etcd")
	}
	return d.failed
}
