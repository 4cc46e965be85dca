package daemon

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

	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// etcdHandshakeMax is how long a client of etcd may take to authenticate.
	etcdHandshakeMax = 5 * time.Second
	// acceptPause is the delay after a failed Accept.
	acceptPause = 50 * time.Millisecond
)

// etcdProxy listens on behalf of the embedded etcd and forwards the connections of authorized clients. etcd itself
// listens only on a Unix socket in its directory. Its own TLS is not used, because enabling it needs a restart and it
// cannot reject removed machines.
type etcdProxy struct {
	id       *trust.Identity
	listener net.Listener
	// dir contains the socket and is accessible only to this user. socket is a path through dir's file descriptor,
	// because socket paths are limited to 107 bytes.
	dir    *os.File
	socket string
}

func listenEtcdProxy(address, data string, id *trust.Identity) (*etcdProxy, error) {
	path := filepath.Join(data, "run")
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
	l, err := net.Listen("tcp", address)
	if err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	return &etcdProxy{id: id, listener: l, dir: dir, socket: fmt.Sprintf("/proc/self/fd/%d/socket", dir.Fd())}, nil
}

func (d *etcdProxy) close() {
	_ = d.listener.Close() // serve may have closed it
	_ = d.dir.Close()
}

// serve starts accepting connections. The returned function closes all of them and waits for their goroutines.
func (d *etcdProxy) serve() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		for ctx.Err() == nil {
			if nc, err := d.listener.Accept(); err == nil {
				wg.Go(func() { d.forward(ctx, nc) })
			} else {
				time.Sleep(acceptPause)
			}
		}
	})
	return func() {
		cancel()
		_ = d.listener.Close() // unblocks Accept
		wg.Wait()
	}
}

// forward connects a client to etcd until either side closes the connection.
func (d *etcdProxy) forward(ctx context.Context, nc net.Conn) {
	ctx, end := context.WithCancel(ctx)
	defer end()
	context.AfterFunc(ctx, func() { _ = nc.Close() })
	_ = nc.SetDeadline(time.Now().Add(etcdHandshakeMax)) // Accept reports any error again
	caller, err := d.id.Accept(nc)
	if err != nil {
		return
	}
	defer caller.Close() //nolint:errcheck // no data can be lost
	if d.id.Check(&trust.Claim{Caller: caller.Caller, Subject: "etcd", Right: trust.Etcd()}) != nil {
		return
	}
	_ = nc.SetDeadline(time.Time{})
	etcd, err := (&net.Dialer{}).DialContext(ctx, "unix", d.socket)
	if err != nil {
		return
	}
	context.AfterFunc(ctx, func() { _ = etcd.Close() })
	var wg sync.WaitGroup
	wg.Go(func() { _, _ = io.Copy(etcd, caller); end() })
	wg.Go(func() { _, _ = io.Copy(caller, etcd); end() })
	wg.Wait()
}
