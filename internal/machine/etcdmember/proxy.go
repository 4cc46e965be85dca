package etcdmember

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// handshakeMax is how long a caller may take to authenticate and send its request.
	handshakeMax = 5 * time.Second
	// acceptPause is the delay after a failed Accept.
	acceptPause = 50 * time.Millisecond
)

// The sockets in runDir.
const (
	runDir        = "run"
	clientSocket  = "socket"
	peerSocket    = "peer"
	controlSocket = "control"
)

// proxy listens on behalf of etcd, and passes on the connections of authorized callers.
type proxy struct {
	id       *trust.Identity
	listener net.Listener
	// dir contains the sockets and is accessible only to this user.
	dir *os.File
}

// listen locks the data directory and opens the port.
func listen(o *Options) (_ *proxy, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("start on %s in %s: %w", o.Listen, o.Dir, err)
		}
	}()
	path := filepath.Join(o.Dir, runDir)
	if err := cmp.Or(os.MkdirAll(path, 0o700), os.Chmod(path, 0o700)); err != nil {
		return nil, err
	}
	dir, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	if unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil { // a second etcd would replace the socket
		return nil, errors.Join(errors.New("the directory is in use by another etcd"), dir.Close())
	}
	l, err := net.Listen("tcp", o.Listen)
	if err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	return &proxy{id: o.Identity, listener: l, dir: dir}, nil
}

// path returns the path of a socket.
func (p *proxy) path(socket string) string { return socketPath(p.dir, socket) }

// socketPath returns a path through dir's file descriptor, because socket paths are limited to 107 bytes.
func socketPath(dir *os.File, socket string) string {
	return fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), socket)
}

func (p *proxy) close() {
	_ = p.listener.Close() // serve may have closed it
	_ = p.dir.Close()
}

// serve calls handle for each authorized caller, and removed, unless it is nil, for a metaserver's machine that was
// removed. The connection still has the deadline of the handshake.
func (p *proxy) serve(handle func(context.Context, *trust.Conn), removed func(net.Conn)) (stop func()) {
	return accept(p.listener, func(ctx context.Context, nc net.Conn) {
		_ = nc.SetDeadline(time.Now().Add(handshakeMax)) // Accept reports any error again
		c, err := p.id.Accept(nc)
		if err != nil {
			return
		}
		defer c.Close() //nolint:errcheck // no data can be lost
		switch {
		case p.id.Check(&trust.Claim{Caller: c.Caller, Subject: "etcd", Right: trust.Etcd()}) == nil:
			handle(ctx, c)
		case removed != nil && errors.Is(c.Caller.Refused, trust.ErrRemoved) && c.Caller.Has(trust.Metaserver):
			removed(c)
		}
	})
}

// serveSocket is accept for a socket in the directory.
func (p *proxy) serveSocket(socket string, handle func(context.Context, net.Conn)) (stop func(), err error) {
	_ = os.Remove(p.path(socket)) // left by a killed process; otherwise Listen fails
	l, err := net.Listen("unix", p.path(socket))
	if err != nil {
		return nil, fmt.Errorf("in %s: %w", p.dir.Name(), err)
	}
	return accept(l, handle), nil
}

// accept calls handle for each connection, and closes it afterwards. The returned function closes the listener and all
// connections, and waits for their goroutines.
func accept(l net.Listener, handle func(context.Context, net.Conn)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		for ctx.Err() == nil {
			nc, err := l.Accept()
			if err != nil {
				_ = wait.Sleep(ctx, acceptPause)
				continue
			}
			wg.Go(func() {
				ctx, end := context.WithCancel(ctx)
				defer end()
				context.AfterFunc(ctx, func() { _ = nc.Close() })
				handle(ctx, nc)
			})
		}
	})
	return func() {
		cancel()
		_ = l.Close() // unblocks Accept
		wg.Wait()
	}
}

// forwardClient connects a client to etcd until either side closes the connection or ctx is done.
func (p *proxy) forwardClient(ctx context.Context, c *trust.Conn) {
	if etcd, err := p.dial(ctx, clientSocket); err == nil {
		_ = c.SetDeadline(time.Time{})
		splice(ctx, c, etcd)
	}
}

func (p *proxy) dial(ctx context.Context, socket string) (net.Conn, error) {
	return (&net.Dialer{}).DialContext(ctx, "unix", p.path(socket))
}

// splice copies in both directions until either side closes its connection or ctx is done, and then closes both.
func splice(ctx context.Context, a, b net.Conn) {
	ctx, end := context.WithCancel(ctx)
	defer end()
	var wg sync.WaitGroup
	wg.Go(func() { _, _ = io.Copy(a, b); end() })
	wg.Go(func() { _, _ = io.Copy(b, a); end() })
	<-ctx.Done()
	_ = a.Close()
	_ = b.Close()
	wg.Wait()
}
