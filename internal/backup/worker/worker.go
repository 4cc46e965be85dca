// Package worker is the daemon that moves volume data between chunkservers and backup repositories, fills volumes, and
// serves exports and imports. It pulls its work from the active metaserver and stores nothing. DESIGN.md lists its invariants.
package worker

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	workerv1 "github.com/ashlar-storage/ashlar/api/worker/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/repository"
	"github.com/ashlar-storage/ashlar/internal/backup/san"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/direct"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// MemoryLimit is the limit for the Go runtime of a worker's process, in bytes. With the program's code, the process then
// stays below 512 MiB.
const MemoryLimit = 416 << 20

// stopMax is how long a stopping worker waits for its steps to return and for their results to be delivered.
const stopMax = 3 * time.Second

// Options are what a worker gets from its process.
type Options struct {
	Log      *zap.Logger
	Registry prometheus.Registerer
	// Identity is nil for a worker that never has a certificate.
	Identity *trust.Identity
	// Version is the release.
	Version string
}

// stepFunc carries out one step. It returns soon after ctx is done.
type stepFunc func(ctx context.Context, a *metav1.Assignment, p *progress) (*metav1.WorkResult, error)

// Worker is the daemon.
type Worker struct {
	fillReports reportCounter
	cfg         Config
	o           Options
	run         uint64
	node        metav1.NodeClient
	step        stepFunc
	claims      *claimSet
	calls       callSet
	metrics     *metrics
	// services run beside the claims until their context is done, and closers release what New has opened.
	services []func(context.Context)
	closers  []func() error
	// transfers returns the number of exports and imports in progress.
	transfers func() int

	// address is where exports and imports are served, or nil.
	address atomic.Pointer[string]
	// listening waits for the first attempt to listen, so that the first report has the address.
	listening sync.WaitGroup
	// notReady is the reason why the last report failed, or nil.
	notReady atomic.Pointer[error]
}

// New returns a worker. Run has to be called to release its resources.
func New(cfg Config, o Options) (*Worker, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if cfg.Name == "" {
		var err error
		if cfg.Name, err = os.Hostname(); err != nil {
			return nil, fmt.Errorf("%w: set the key name", err)
		}
	}
	meta, err := metaclient.Dial(cfg.Metaservers, metaclient.Options{Log: o.Log, Identity: o.Identity, Stored: true})
	if err != nil {
		return nil, err
	}
	w := newWorker(cfg, o, meta.Node())
	w.connect()
	w.closers = append(w.closers, meta.Close)
	return w, nil
}

// connect gives the worker its access to chunkservers and repositories.
func (w *Worker) connect() {
	cluster := direct.New(direct.Options{
		Identity: w.o.Identity,
		Routes: func(ctx context.Context, q *metav1.ShowRoutesRequest) (*metav1.ShowRoutesReply, error) {
			return w.node.ShowRoutes(ctx, q)
		},
	})
	w.closers = append(w.closers, func() error { cluster.Close(); return nil })
	e := newExecutor(chunkservers{cluster}, w.cfg.Bandwidth, w.metrics)
	w.step = e.execute
	sans := san.NewClient(w.cfg.Name)
	fills := w.runFills(&fillOpener{executor: e, cluster: cluster, sans: sans, calls: &w.calls})
	if w.cfg.Listen != "" {
		server := w.serveTransfers(chunkservers{cluster})
		workerv1.RegisterFillServer(server, fills)
		workerv1.RegisterSanServer(server, sans.Server())
	}
}

// newWorker returns a worker that still needs its step function.
func newWorker(cfg Config, o Options, node metav1.NodeClient) *Worker {
	w := &Worker{cfg: cfg, o: o, run: rand.Uint64() | 1, node: node, claims: newClaimSet(), transfers: func() int { return 0 }}
	w.metrics = newMetrics(o.Registry, w)
	w.notReady.Store(new(errors.New("no metaserver has responded yet")))
	return w
}

// Ready returns nil if the active metaserver has acknowledged the worker's last report.
func (w *Worker) Ready() error {
	if err := w.notReady.Load(); err != nil {
		return *err
	}
	return nil
}

// Run works until ctx is done. It then stops claiming, cancels its steps, delivers the results that it has, and gives up
// the other claims. That report comes last, so that no other call makes the worker appear to be up again.
func (w *Worker) Run(ctx context.Context) error {
	delivery, endDelivery := context.WithCancel(context.WithoutCancel(ctx))
	defer endDelivery()
	var loops sync.WaitGroup
	for _, service := range w.services {
		loops.Go(func() { service(ctx) })
	}
	w.listening.Wait()
	loops.Go(func() { w.reportLoop(ctx) })
	loops.Go(func() { w.claimLoop(ctx, delivery) })
	loops.Wait()
	if !w.claims.awaitEmpty(stopMax) {
		w.o.Log.Warn("stopping without waiting for all steps: a repository or the metaserver does not respond")
	}
	endDelivery()
	w.reportStop(context.WithoutCancel(ctx))
	var errs []error
	for _, closer := range w.closers {
		errs = append(errs, closer())
	}
	return errors.Join(errs...)
}

func (w *Worker) identity() *metav1.WorkerIdentity {
	id := &metav1.WorkerIdentity{Name: w.cfg.Name, Run: w.run, Version: w.o.Version, Level: uint32(level.Newest), RepositoryFormat: repository.FormatNewest}
	if address := w.address.Load(); address != nil {
		id.Address = *address
	}
	return id
}
