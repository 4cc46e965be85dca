// Package csi serves the Container Storage Interface on a Unix socket. It has the Identity service, the log of calls and
// the health check. Packages controller and node have the other services; DESIGN.md describes the whole driver.
package csi

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

const (
	// stopWait bounds how long calls may continue after a request to stop. Their callers retry the rest.
	stopWait = 10 * time.Second
	// healthWait bounds a health check.
	healthWait = 5 * time.Second
)

// Controller is the part of the driver that runs once per cluster.
type Controller interface {
	spec.ControllerServer
	spec.GroupControllerServer
	spec.SnapshotMetadataServer
	// Run does the background work until ctx is done, and then returns nil.
	Run(ctx context.Context) error
}

// Node is the part of the driver that runs on each node.
type Node interface {
	spec.NodeServer
	// Run is as in Controller.
	Run(ctx context.Context) error
	// Check returns an error if the node cannot attach volumes.
	Check(ctx context.Context) error
}

// Options configure Serve.
type Options struct {
	// Socket is the path of the Unix socket.
	Socket string
	// HealthListen is the HOST:PORT of /healthz. Empty disables it.
	HealthListen string
	// Version is the driver's version.
	Version string
	// Controller and Node are nil if the process does not run them.
	Controller Controller
	Node       Node
	Log        *zap.Logger
}

// ParseEndpoint returns the path of the socket in an endpoint such as unix:///csi/csi.sock.
func ParseEndpoint(endpoint string) (string, error) {
	path := strings.TrimPrefix(endpoint, "unix://")
	if !filepath.IsAbs(path) {
		return "", fmt.Errorf("%q is not a Unix socket: expected unix:///PATH, such as unix:///csi/csi.sock", endpoint)
	}
	return path, nil
}

// Serve runs the driver until ctx is done or a part of it fails.
func Serve(ctx context.Context, o Options) error {
	socket, err := listen(ctx, o.Socket)
	if err != nil {
		return err
	}
	return ServeOn(ctx, socket, o)
}

// ServeOn is Serve with a socket that is already open. It closes the socket.
func ServeOn(ctx context.Context, socket net.Listener, o Options) error {
	var health net.Listener
	if o.HealthListen != "" {
		var err error
		health, err = new(net.ListenConfig).Listen(ctx, "tcp", o.HealthListen)
		if err != nil {
			return errors.Join(fmt.Errorf("health check: %w", err), socket.Close())
		}
	}
	calls := callLog{o.Log}
	server := grpc.NewServer(grpc.UnaryInterceptor(calls.unary), grpc.StreamInterceptor(calls.stream))
	spec.RegisterIdentityServer(server, &identity{version: o.Version, node: o.Node})
	g, ctx := errgroup.WithContext(ctx)
	if o.Controller != nil {
		spec.RegisterControllerServer(server, o.Controller)
		spec.RegisterGroupControllerServer(server, o.Controller)
		spec.RegisterSnapshotMetadataServer(server, o.Controller)
		g.Go(func() error { return o.Controller.Run(ctx) })
	}
	if o.Node != nil {
		spec.RegisterNodeServer(server, o.Node)
		g.Go(func() error { return o.Node.Run(ctx) })
	}
	if health != nil {
		g.Go(func() error { return serveHealth(ctx, health, o.Socket) })
	}
	g.Go(func() error { return serveCalls(ctx, server, socket, stopWait) })
	o.Log.Info("serving CSI", zap.String("socket", o.Socket), zap.String("version", o.Version),
		zap.Bool("controller", o.Controller != nil), zap.Bool("node", o.Node != nil))
	return g.Wait()
}

// serveCalls serves until ctx is done, and then gives the calls in progress the time wait to finish. It abandons those that
// take longer, such as mkfs, because the process is about to exit.
func serveCalls(ctx context.Context, server *grpc.Server, socket net.Listener, wait time.Duration) error {
	served := make(chan error, 1)
	go func() { served <- server.Serve(socket) }() // after GracefulStop, it returns when all calls have ended
	context.AfterFunc(ctx, server.GracefulStop)
	select {
	case err := <-served:
		if ctx.Err() == nil {
			return err
		}
	case <-ctx.Done():
		select {
		case <-served: //nolint:errcheck,nolintlint // Serve fails only if the stop came before it started
		case <-time.After(wait):
		}
	}
	return nil
}

// listen creates the socket. It replaces that of a killed driver, but no other file.
func listen(ctx context.Context, path string) (net.Listener, error) {
	if info, err := os.Lstat(path); err == nil {
		if info.Mode().Type() != fs.ModeSocket {
			return nil, fmt.Errorf("%s exists and is not a socket: choose another endpoint", path)
		}
		if conn, err := new(net.Dialer).DialContext(ctx, "unix", path); err == nil {
			return nil, errors.Join(fmt.Errorf("another process listens on %s: stop it, or choose another endpoint", path), conn.Close())
		}
		if err := os.Remove(path); err != nil {
			return nil, err
		}
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return nil, err
	}
	l, err := new(net.ListenConfig).Listen(ctx, "unix", path)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o660); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// serveHealth serves /healthz until ctx is done.
func serveHealth(ctx context.Context, l net.Listener, socket string) error {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, r *http.Request) {
		if err := responds(r.Context(), socket); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		_, _ = w.Write([]byte("ok\n")) // fails only if the caller is gone
	})
	server := &http.Server{Handler: mux, ReadHeaderTimeout: healthWait, IdleTimeout: time.Minute}
	defer context.AfterFunc(ctx, func() { _ = server.Close() })()
	if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// responds makes a call through a new connection, which also fails if the socket was removed. It does not use Probe,
// because restarting the driver does not repair iscsid.
func responds(ctx context.Context, socket string) error {
	ctx, cancel := context.WithTimeout(ctx, healthWait)
	defer cancel()
	conn, err := grpc.NewClient("unix://"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	_, err = spec.NewIdentityClient(conn).GetPluginInfo(ctx, &spec.GetPluginInfoRequest{})
	return errors.Join(err, conn.Close())
}
