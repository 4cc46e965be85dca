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
	// etcdHandshakeMax bounds the time until a caller of etcd has shown itself.
	etcdHandshakeMax = 5 * time.Second
	// acceptPause is the pause after a connection could not be accepted.
	acceptPause = 50 * time.Millisecond
)

// etcdProxy listens for the embedded etcd, and passes the connections of callers with the right on to it. Etcd listens
// on a socket in its directory only. Its own TLS would need a restart to begin, and knows no removed machines.
type etcdProxy struct {
	id       *trust.Identity
	listener net.Listener
	// dir has the socket, and is for this user alone. socket leads through its descriptor: the path of a socket has
	// 107 bytes at most.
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
	if unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil { // a second etcd would take the socket away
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

// serve begins to take connections. It returns the function that ends all of them, and waits for that.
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
		_ = d.listener.Close() // Accept returns
		wg.Wait()
	}
}

// forward joins a caller to etcd until one of them ends the connection.
func (d *etcdProxy) forward(ctx context.Context, nc net.Conn) {
	ctx, end := context.WithCancel(ctx)
	defer end()
	context.AfterFunc(ctx, func() { _ = nc.Close() })
	_ = nc.SetDeadline(time.Now().Add(etcdHandshakeMax)) // an error here comes again in Accept
	caller, err := d.id.Accept(nc)
	if err != nil {
		return
	}
	defer caller.Close() //nolint:errcheck // nothing is lost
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
