package daemon

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"runtime"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/ashlar-storage/ashlar/configs"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// EtcdConfig configures an embedded single-member etcd, for use on one machine. A cluster of several machines needs an
// external etcd.
type EtcdConfig struct {
	Common `yaml:",squash"`
	// Dir is the data directory.
	Dir string `yaml:"dir"`
	// Listen is the HOST:PORT for clients.
	Listen string `yaml:"listen"`
	// PeerListen is the HOST:PORT that identifies the member in its data. There are no other members, so the port is
	// never opened.
	PeerListen string `yaml:"peer-listen"`
	// Metaservers provide the cluster's trust state if no other daemon shares IdentityDir.
	Metaservers []string `yaml:"metaservers"`
}

// Etcd is the role of an embedded single-member etcd.
var Etcd = Role{
	Name:  "etcd",
	Short: "Run an embedded single-member etcd, to try ashlar on one machine",
	Config: func() Config {
		return &EtcdConfig{
			Common: Common{LogLevel: "warn", IdentityDir: trust.DefaultDir},
			Dir:    "/var/lib/ashlar/etcd", Listen: "127.0.0.1:2379", PeerListen: "127.0.0.1:2380", Metaservers: []string{},
		}
	},
}

// Validate implements Config.
func (c *EtcdConfig) Validate() error {
	if c.Dir == "" {
		return configs.Errorf("dir", "etcd needs a data directory")
	}
	if err := configs.Listen("listen", c.Listen); err != nil {
		return err
	}
	for _, address := range c.Metaservers {
		if err := configs.Address("metaservers", address); err != nil {
			return err
		}
	}
	return configs.Listen("peer-listen", c.PeerListen)
}

// build implements Config.
func (c *EtcdConfig) build(e env) (daemon, error) {
	return &etcdDaemon{cfg: c, log: e.log, id: e.identity}, nil
}

type etcdDaemon struct {
	cfg   *EtcdConfig
	log   *zap.Logger
	id    *trust.Identity
	ready atomic.Bool
}

// Ready implements daemon.
func (d *etcdDaemon) Ready() error {
	if !d.ready.Load() {
		return errors.New("etcd is starting")
	}
	return nil
}

// etcdStart is how long etcd may take to become ready.
const etcdStart = 30 * time.Second

// Run implements daemon. If etcd hits a fatal error, Run returns it, and parts of etcd keep running until the process
// exits.
func (d *etcdDaemon) Run(ctx context.Context) error {
	proxy, err := listenEtcdProxy(d.cfg.Listen, d.cfg.Dir, d.id)
	if err != nil {
		return fmt.Errorf("start on %s in %s: %w", d.cfg.Listen, d.cfg.Dir, err)
	}
	defer proxy.close()
	fatal := make(fatalHook, 1)
	type result struct {
		etcd *embed.Etcd
		err  error
	}
	started := make(chan result, 1)
	go func() { // fatalHook exits the goroutine that hits a fatal error
		e, err := embed.StartEtcd(d.embedConfig(proxy.socket, fatal))
		started <- result{e, err}
	}()
	var e *embed.Etcd
	select {
	case err := <-fatal:
		return err
	case r := <-started:
		if r.err != nil {
			return fmt.Errorf("start on %s in %s: %w", d.cfg.Listen, d.cfg.Dir, r.err)
		}
		e = r.etcd
	}
	stop := proxy.serve()
	err = d.serve(ctx, e, fatal)
	stop()
	if !errors.Is(err, errEtcdFatal) {
		e.Close()
	}
	return err
}

func (d *etcdDaemon) embedConfig(socket string, fatal fatalHook) *embed.Config {
	cfg := embed.NewConfig()
	cfg.Name = "ashlar"
	cfg.Dir = d.cfg.Dir
	client, peer := url.URL{Scheme: "http", Host: d.cfg.Listen}, url.URL{Scheme: "http", Host: d.cfg.PeerListen}
	cfg.ListenClientUrls, cfg.AdvertiseClientUrls = []url.URL{{Scheme: "unix", Path: socket}}, []url.URL{client}
	cfg.ListenPeerUrls, cfg.AdvertisePeerUrls = nil, []url.URL{peer}
	cfg.InitialCluster = cfg.InitialClusterFromName(cfg.Name)
	// ashlar never reads old revisions, and attaching hosts create many of them.
	cfg.AutoCompactionMode, cfg.AutoCompactionRetention = "periodic", "5m"
	cfg.ZapLoggerBuilder = embed.NewZapLoggerBuilder(
		d.log.WithOptions(zap.IncreaseLevel(zap.WarnLevel), zap.WithFatalHook(fatal), zap.WithPanicHook(fatal)))
	return cfg
}

// serve waits until etcd stops or ctx is done.
func (d *etcdDaemon) serve(ctx context.Context, e *embed.Etcd, fatal fatalHook) error {
	ready, late := e.Server.ReadyNotify(), time.After(etcdStart)
	for {
		select {
		case <-ready:
			d.ready.Store(true)
			ready, late = nil, nil
		case <-late:
			return fmt.Errorf("not ready within %v", etcdStart)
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

// errEtcdFatal wraps etcd's fatal errors.
var errEtcdFatal = errors.New("fatal error in etcd")

// fatalHook intercepts the log entry with which etcd would exit the process, because all daemons of "ashlar dev" may be
// running in that process.
type fatalHook chan error

// OnWrite implements zapcore.CheckWriteHook.
func (w fatalHook) OnWrite(entry *zapcore.CheckedEntry, fields []zap.Field) {
	err := fmt.Errorf("%w: %s", errEtcdFatal, entry.Message)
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
