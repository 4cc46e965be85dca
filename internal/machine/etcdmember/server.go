package etcdmember

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"runtime"
	"time"

	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Options configure a daemon.
type Options struct {
	// Dir is the data directory.
	Dir string
	// Listen is the HOST:PORT to listen on, and Advertise the one at which others reach it.
	Listen, Advertise string
	// Identity holds this machine's certificate. It may be nil.
	Identity *trust.Identity
	// Log must not be nil.
	Log *zap.Logger
}

// commitEvery is the interval at which etcd commits its database. Each commit blocks all requests for two syncs. Changes are
// durable in the raft log before that.
const commitEvery = 10 * time.Second

// RunSingle runs a member without peers until ctx is done, and calls ready once it serves. An empty directory becomes a
// new cluster. peer is the HOST:PORT that identifies the member in its data. After a fatal error, parts of etcd keep
// running until the process exits.
func RunSingle(ctx context.Context, o Options, peer string, ready func()) error {
	if isManaged(o.Dir) {
		return fmt.Errorf("%s holds a member that the cluster manages: start it with ashlar machine run, or set managed: true", o.Dir)
	}
	p, err := listen(&o)
	if err != nil {
		return err
	}
	defer p.close()
	fatal := make(fatalHook, 1)
	cfg := embedConfig(&o, p, url.URL{Scheme: "http", Host: peer}, fatal)
	e, err := startEtcd(cfg, fatal)
	if err != nil {
		return fmt.Errorf("start on %s in %s: %w", o.Listen, o.Dir, err)
	}
	stop := p.serve(p.forwardClient, nil)
	err = awaitStop(ctx, e, fatal, ready)
	stop()
	if !errors.Is(err, ErrFatal) {
		e.Close()
	}
	return err
}

// awaitStop waits until etcd stops or ctx is done.
func awaitStop(ctx context.Context, e *embed.Etcd, fatal fatalHook, onReady func()) error {
	ready := e.Server.ReadyNotify()
	for {
		select {
		case <-ready:
			onReady()
			ready = nil
		case err := <-fatal:
			return err
		case err := <-e.Err():
			return err
		case <-e.Server.StopNotify():
			return errors.New("etcd stopped")
		case <-ctx.Done():
			return nil
		}
	}
}

// embedConfig returns the configuration of a member that is alone.
func embedConfig(o *Options, p *proxy, peer url.URL, fatal fatalHook) *embed.Config {
	cfg := embed.NewConfig()
	cfg.Name = "ashlar"
	cfg.Dir = o.Dir
	cfg.ListenClientUrls = []url.URL{{Scheme: "unix", Path: p.path(clientSocket)}}
	cfg.AdvertiseClientUrls = []url.URL{{Scheme: "http", Host: o.Advertise}}
	cfg.ListenPeerUrls = nil
	cfg.AdvertisePeerUrls = []url.URL{peer}
	cfg.InitialCluster = cfg.InitialClusterFromName(cfg.Name)
	// ashlar never reads old revisions, and attaching hosts create many of them.
	cfg.AutoCompactionMode, cfg.AutoCompactionRetention = "periodic", "5m"
	cfg.BackendBatchInterval = commitEvery
	// A slow disk would otherwise log two lines for each request. The log still has each slow sync.
	cfg.WarningApplyDuration, cfg.WarningUnaryRequestDuration = 10*time.Second, 10*time.Second
	cfg.ZapLoggerBuilder = embed.NewZapLoggerBuilder(fatal.logger(o.Log))
	return cfg
}

func startEtcd(cfg *embed.Config, fatal fatalHook) (*embed.Etcd, error) {
	started := make(chan *embed.Etcd, 1)
	err := fatal.run(func() error {
		e, err := embed.StartEtcd(cfg)
		started <- e
		return err
	})
	if err != nil {
		return nil, err
	}
	return <-started, nil
}

// ErrFatal wraps etcd's fatal errors.
var ErrFatal = errors.New("fatal error in etcd")

// fatalHook intercepts the log entry with which etcd would exit the process, because all daemons of "ashlar dev" may be
// running in that process.
type fatalHook chan error

// logger returns the logger for etcd's code.
func (w fatalHook) logger(log *zap.Logger) *zap.Logger {
	committed := time.Now().Add(2 * commitEvery)
	quiet := zap.WrapCore(func(c zapcore.Core) zapcore.Core { return withoutHarmlessErrors{c, committed} })
	return log.WithOptions(zap.IncreaseLevel(zap.WarnLevel), quiet, zap.WithFatalHook(w), zap.WithPanicHook(w))
}

// withoutHarmlessErrors drops errors that a healthy etcd logs.
type withoutHarmlessErrors struct {
	zapcore.Core
	// committed is when etcd has committed its database for the first time.
	committed time.Time
}

// With implements zapcore.Core.
func (c withoutHarmlessErrors) With(fields []zap.Field) zapcore.Core {
	return withoutHarmlessErrors{c.Core.With(fields), c.committed}
}

// Check implements zapcore.Core.
func (c withoutHarmlessErrors) Check(e zapcore.Entry, checked *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	switch e.Message {
	case "setting up serving from embedded etcd failed.", "stopping insecure grpc server due to error", "stopped insecure grpc server due to error":
		return checked // a listener has closed, even at a clean stop; if it has failed, Etcd.Err has the cause
	case "failed to update storage version": // a new database has no version before its first commit, and etcd retries
		if e.Time.Before(c.committed) {
			return checked
		}
	}
	return c.Core.Check(e, checked)
}

// run calls code of etcd, and returns its error or the first fatal one.
func (w fatalHook) run(f func() error) error {
	done := make(chan error, 1)
	go func() { done <- f() }() // OnWrite exits the goroutine that hits a fatal error
	select {
	case err := <-w:
		return err
	case err := <-done:
		return err
	}
}

// OnWrite implements zapcore.CheckWriteHook.
func (w fatalHook) OnWrite(entry *zapcore.CheckedEntry, fields []zap.Field) {
	err := fmt.Errorf("%w: %s", ErrFatal, entry.Message)
	for _, f := range fields {
		if cause, ok := f.Interface.(error); ok && f.Type == zapcore.ErrorType {
			err = fmt.Errorf("%w: %w", err, cause)
		}
	}
	select {
	case w <- err:
	default: // keep the first error
	}
	runtime.Goexit()
}
