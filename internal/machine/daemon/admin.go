package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/pprof"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// adminServer is a daemon's HTTP endpoint. It serves /metrics, /healthz (the process is running), /readyz (the daemon
// is serving; otherwise 503 with the reason) and /debug/pprof. In a closed cluster, /debug/pprof is restricted to local
// callers. A gateway also serves /handover (HandoverStatus). /metrics/volumes is empty except on the active metaserver.
type adminServer struct {
	server   *http.Server
	listener net.Listener
}

// newRegistry returns a registry with the collectors common to all daemons.
func newRegistry() *prometheus.Registry {
	reg := prometheus.NewRegistry()
	reg.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return reg
}

func newAdminServer(address string, e env, ready func() error) (*adminServer, error) {
	l, err := listenAdmin(address, e.handover)
	if err != nil {
		return nil, fmt.Errorf("admin address %s: %w (set admin-listen to another address)", address, err)
	}
	mux := http.NewServeMux()
	if e.handover != nil {
		mux.Handle("GET /handover", e.handover)
	}
	mux.Handle("GET /metrics", promhttp.HandlerFor(e.registry, promhttp.HandlerOpts{}))
	mux.Handle("GET /metrics/volumes", promhttp.HandlerFor(e.volumeRegistry, promhttp.HandlerOpts{}))
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if err := ready(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ready")
	})
	profiles := http.NewServeMux()
	profiles.HandleFunc("GET /debug/pprof/", pprof.Index)
	profiles.HandleFunc("GET /debug/pprof/cmdline", pprof.Cmdline)
	profiles.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	profiles.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
	profiles.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	mux.Handle("/debug/pprof/", guard(e.identity, profiles))
	return &adminServer{
		server:   &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second},
		listener: l,
	}, nil
}

// adminRetryEvery is the interval between the attempts of serveAdminLater.
const adminRetryEvery = 5 * time.Second

// serveAdminLater serves the endpoint from when its address is free until ctx is done.
func serveAdminLater(ctx context.Context, address string, e env, ready func() error) error {
	for wait.Sleep(ctx, adminRetryEvery) == nil {
		if admin, err := newAdminServer(address, e, ready); err == nil {
			return admin.Run(ctx)
		}
	}
	return nil
}

// listenAdmin returns the listener of the admin endpoint. If h is not nil, the listener is passed from process to process.
func listenAdmin(address string, h *handover) (l net.Listener, err error) {
	if h == nil {
		return net.Listen("tcp", address)
	}
	if h.admin == nil {
		h.admin, err = net.Listen("tcp", address)
	}
	return h.admin, err
}

// guard rejects remote callers in a closed cluster, because profiles reveal file names and the process's arguments. It
// checks the address of the connection and ignores headers.
func guard(id *trust.Identity, h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if id.State().GetAccess() == metav1.Access_ACCESS_CLOSED && !trust.IsLocal(r.RemoteAddr) {
			http.Error(w, "this cluster is closed, so profiles are only served to this machine: log in to it, and fetch them there", http.StatusForbidden)
			return
		}
		h.ServeHTTP(w, r)
	})
}

// Run serves until ctx is done.
func (a *adminServer) Run(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() { _ = a.server.Close() })
	defer stop()
	if err := a.server.Serve(a.listener); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("admin endpoint: %w", err)
	}
	return nil
}
