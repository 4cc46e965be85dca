package testcluster

import (
	"context"
	"errors"
	"fmt"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Version is the release that the daemons report.
const Version = "0.0.0-test"

// stopMax limits the wait for a daemon that was told to stop.
const stopMax = 10 * time.Minute

// Daemon is what all kinds of daemons have in common.
type Daemon struct {
	Name string
	// Address is the HOST:PORT at which the daemon listens.
	Address string
	Machine *Machine
	Node    *simnet.Node

	cluster *Cluster
	role    trust.Role
	// build creates the daemon from its current configuration.
	build func(env) (service, error)
	// crash, if set, is called at the moment of a kill.
	crash   func()
	process *process // nil before the first start
}

// env is what a process passes to its daemon.
type env struct {
	log      *zap.Logger
	registry *prometheus.Registry
	volumes  *prometheus.Registry
	identity *trust.Identity
}

// service is a daemon that has not been run yet, and how it follows the cluster's trust state.
type service struct {
	daemon interface {
		Run(context.Context) error
		Ready() error
	}
	member      string
	metaservers []string
}

// process is one run of a daemon.
type process struct {
	env
	service
	cancel context.CancelFunc
	done   chan struct{}
	err    error // set before done is closed
}

func (c *Cluster) newDaemon(m *Machine, role trust.Role, name string, port uint16) *Daemon {
	for _, other := range m.Daemons {
		if other.role == role {
			port++
		}
	}
	d := &Daemon{
		Name: name, Address: fmt.Sprintf("%s:%d", m.IP, port), Machine: m,
		Node: simnet.Current().NewNode(m.IP, port), cluster: c, role: role,
	}
	m.Daemons = append(m.Daemons, d)
	c.daemons = append(c.daemons, d)
	return d
}

// Start starts the daemon, unless it is running. It does not wait until the daemon is ready.
func (d *Daemon) Start() {
	c := d.cluster
	c.t.Helper()
	if d.Running() {
		return
	}
	p := &process{env: env{log: c.log.logger(d.Name), registry: prometheus.NewRegistry(), volumes: prometheus.NewRegistry()}, done: make(chan struct{})}
	var err error
	p.identity, err = trust.Open(d.Machine.IdentityDir, d.role, p.log)
	c.check(err)
	p.identity.SetDialer(d.Node.Dial)
	p.identity.SetClock(d.Machine.Now)
	p.service, err = d.build(p.env)
	c.check(err)
	d.Node.Revive()
	ctx, cancel := context.WithCancel(context.Background())
	p.cancel = cancel
	d.process = p
	go func() {
		defer close(p.done)
		err := p.run(ctx)
		if ctx.Err() == nil {
			p.err = err
			p.log.Error("the daemon has exited", zap.Error(err))
		}
	}()
}

func (p *process) run(ctx context.Context) error {
	client, err := metaclient.Dial(p.metaservers, metaclient.Options{Identity: p.identity, Stored: true})
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // nothing is lost
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return p.identity.Follow(ctx, client.Trust(), p.member) })
	group.Go(func() error {
		if err := p.daemon.Run(ctx); err != nil {
			return err
		}
		return context.Canceled // ends Follow
	})
	return group.Wait()
}

// AwaitReady waits until the daemon's health check succeeds.
func (d *Daemon) AwaitReady() {
	d.cluster.t.Helper()
	synctest.Wait()
	d.cluster.Await(d.Name, startMax, d.Ready)
}

// Ready returns the result of the daemon's health check.
func (d *Daemon) Ready() error {
	if !d.Running() {
		return errors.Join(errors.New("it is not running"), d.Err())
	}
	return d.process.daemon.Ready()
}

// Running reports whether the daemon was started, and has not exited.
func (d *Daemon) Running() bool {
	if d.process == nil {
		return false
	}
	select {
	case <-d.process.done:
		return false
	default:
		return true
	}
}

// Err returns the error with which the daemon has exited by itself, or nil.
func (d *Daemon) Err() error {
	if d.process == nil || d.Running() {
		return nil
	}
	return d.process.err
}

// Stop stops the daemon as SIGTERM does, and waits for it.
func (d *Daemon) Stop() {
	d.cluster.t.Helper()
	if d.Running() {
		d.process.cancel()
		d.wait()
	}
}

// Kill ends the daemon abruptly: its connections close, it can tell nobody, and its disk loses part of the unsynced data.
func (d *Daemon) Kill() {
	d.cluster.t.Helper()
	if !d.Running() {
		return
	}
	synctest.Wait() // so that nothing happens between the crash of the disk and the end of the connections
	if d.crash != nil {
		d.crash()
	}
	d.kill()
	d.wait()
}

func (d *Daemon) kill() {
	d.Node.Kill()
	if d.Running() {
		d.process.log.Info("killed by the test")
		d.process.cancel()
	}
}

func (d *Daemon) wait() {
	d.cluster.t.Helper()
	if d.process == nil {
		return
	}
	select {
	case <-d.process.done:
	case <-time.After(stopMax):
		d.cluster.t.Fatalf("%s has not stopped within %v", d.Name, stopMax)
	}
}

// Isolate drops all packets from and to the daemon, until Cluster.Heal.
func (d *Daemon) Isolate() { d.Node.SetIsolated(true) }

// Cut drops all packets between two daemons, until Cluster.Heal.
func (d *Daemon) Cut(other *Daemon) { simnet.Current().Cut(d.Node, other.Node) }

// Delay makes the packets between two daemons late, until Cluster.Heal.
func (d *Daemon) Delay(other *Daemon, by time.Duration) {
	simnet.Current().Delay(d.Node, other.Node, by)
}

// Metrics returns the metrics of the daemon's latest run.
func (d *Daemon) Metrics() prometheus.Gatherer { return d.process.registry }

// VolumeMetrics returns the metrics that the daemon serves at /metrics/volumes.
func (d *Daemon) VolumeMetrics() prometheus.Gatherer { return d.process.volumes }

// Log returns what the daemon has logged in all its runs.
func (d *Daemon) Log() string { return d.cluster.log.of(d.Name) }
