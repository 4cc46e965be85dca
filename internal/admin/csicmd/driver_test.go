package csicmd

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/ashlar-storage/ashlar/internal/admin/console"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/hosts/csi"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// A simulated address stands for the driver's Unix socket.
const (
	driverIP   = "10.1.0.1"
	driverPort = 9000
)

var driverAddress = fmt.Sprint(driverIP, ":", driverPort)

// driver is one run of the command.
type driver struct {
	node *simnet.Node
	// proxy is the run's own way to the apiProxy, so that it can send nothing after a kill. It may serve nothing.
	proxy  http.Server
	cancel context.CancelFunc
	done   chan error
}

// dialDriver creates the sidecars' connection.
func (r *rig) dialDriver() {
	conn, err := grpc.NewClient("passthrough:///"+driverAddress,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(network.Dialer(&net.Dialer{})),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1, MaxDelay: time.Second}, MinConnectTimeout: time.Minute,
		}))
	must(r.t, err)
	r.t.Cleanup(func() { conn.Close() })
	r.ControllerClient = spec.NewControllerClient(conn)
	r.GroupControllerClient = spec.NewGroupControllerClient(conn)
	r.SnapshotMetadataClient = spec.NewSnapshotMetadataClient(conn)
}

// start starts the driver, and waits until it responds and has looked for leftovers.
func (r *rig) start() {
	ctx, cancel := context.WithCancel(r.t.Context())
	d := &driver{node: simnet.Current().NewNode(driverIP, driverPort), cancel: cancel, done: make(chan error, 1)}
	r.driver = d
	args := r.args
	sweeps := int64(0)
	if r.proxy != nil {
		l, err := network.Listen("127.0.0.1:0")
		must(r.t, err)
		d.proxy.Handler = r.proxy
		go d.proxy.Serve(l)
		args = []string{"--api", "http://" + l.Addr().String()}
		sweeps = r.proxy.sweeps.Load()
	}
	socket, err := network.Listen(driverAddress)
	must(r.t, err)
	command := newCommand(func(ctx context.Context, o csi.Options) error { return csi.ServeOn(ctx, socket, o) })
	command.SetErr(&r.log)
	command.SetArgs(append([]string{"--controller", "--endpoint", "unix:///csi.sock", "--token-file", r.dir + "/token", "--log-level", "debug"}, args...))
	go func() { d.done <- command.ExecuteContext(ctx) }()
	r.await("the driver responds", func() bool {
		synctest.Wait()
		_, err := r.ControllerGetCapabilities(ctx, &spec.ControllerGetCapabilitiesRequest{})
		return err == nil && (r.proxy == nil || r.proxy.sweeps.Load() > sweeps)
	})
}

// kill cuts the driver off from the sidecars and from the proxy, which it needs.
func (r *rig) kill() {
	r.driver.node.Kill()
	r.driver.proxy.Close()
	r.driver.cancel()
	r.driver = nil
	synctest.Wait() // until it has closed its socket
}

// stop checks that the driver exits cleanly.
func (r *rig) stop() {
	if r.driver == nil {
		return
	}
	r.driver.cancel()
	if err := <-r.driver.done; err != nil {
		r.t.Errorf("the driver: %v", err)
	}
	r.driver.proxy.Close()
	r.driver = nil
}

// restart makes the driver reach the cluster with the given flags, and no longer through the proxy.
func (r *rig) restart(args ...string) {
	r.stop()
	r.proxy = nil
	r.args = args
	r.start()
}

// logBuffer holds what the driver has logged in all its runs.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// checkLog checks that the driver has logged no secret.
func (r *rig) checkLog() {
	log := r.log.String()
	if slices.ContainsFunc(r.secrets, func(secret string) bool { return strings.Contains(log, secret) }) {
		r.t.Error("the driver has logged a secret")
	}
	if r.t.Failed() {
		r.t.Logf("the driver's log ends with:\n%s", log[max(len(log)-4000, 0):])
	}
}

// startConsole starts a console, which uses HTTPS unless the address is on loopback.
func (r *rig) startConsole(address string) (url, fingerprint string, stop func()) {
	identity, err := trust.Open(r.cluster.Machines[0].IdentityDir, trust.Metaserver, nil)
	must(r.t, err)
	c, err := console.Listen(console.Options{Listen: address, Metaservers: r.cluster.MetaAddresses(), Identity: identity, Dir: r.t.TempDir()})
	must(r.t, err)
	ctx, cancel := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := c.Run(ctx); err != nil {
			r.t.Errorf("the console: %v", err)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	r.t.Cleanup(stop)
	synctest.Wait() // until it knows the cluster's certificate authority
	return strings.TrimSuffix(c.URL(), "/"), c.Fingerprint(), stop
}

// behindConsoles starts consoles with HTTPS, and restarts the driver with them.
func (r *rig) behindConsoles(n int) (stops []func()) {
	var urls, fingerprints []string
	for i := range n {
		url, fingerprint, stop := r.startConsole(fmt.Sprintf("10.2.0.%d:7490", i+1))
		urls = append(urls, url)
		fingerprints = append(fingerprints, fingerprint)
		stops = append(stops, stop)
	}
	r.restart("--api", strings.Join(urls, ","), "--api-fingerprint", strings.Join(fingerprints, ","))
	return stops
}

// apiProxy passes the driver's requests to the console, and can stop at one.
type apiProxy struct {
	console string
	// trap, unless it is nil, handles the requests. It returns true if the response is to be lost.
	trap atomic.Pointer[func(method string, forward func()) bool]
	// sweeps counts the responses to ListSnapshots, with which the check of a new driver ends.
	sweeps atomic.Int64
}

func (p *apiProxy) ServeHTTP(w http.ResponseWriter, in *http.Request) {
	code := http.StatusBadGateway
	method := path.Base(in.URL.Path)
	body, _ := io.ReadAll(in.Body) // the console rejects a partial request
	var reply []byte
	forward := func() { // it continues if the driver dies
		q, err := http.NewRequestWithContext(context.WithoutCancel(in.Context()), http.MethodPost, p.console+in.URL.Path, bytes.NewReader(body))
		if err != nil {
			return
		}
		q.Header = in.Header
		transport := http.Transport{DialContext: network.HTTPDialer(&net.Dialer{}), DisableKeepAlives: true}
		resp, err := transport.RoundTrip(q)
		if err != nil {
			return
		}
		defer resp.Body.Close()
		reply, err = io.ReadAll(resp.Body)
		if err == nil {
			code = resp.StatusCode
			w.Header().Set("Content-Type", resp.Header.Get("Content-Type"))
		}
	}
	if trap := p.trap.Load(); trap == nil {
		forward()
	} else if (*trap)(method, forward) {
		code = http.StatusBadGateway
		reply = nil
	}
	if method == "ListSnapshots" {
		p.sweeps.Add(1)
	}
	w.WriteHeader(code)
	w.Write(reply)
}
