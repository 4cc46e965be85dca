package testcluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/gateway"
	"github.com/ashlar-storage/ashlar/internal/backup/worker"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// callMax limits a call that this package makes.
	callMax = 30 * time.Second
	// pollEvery is the interval of Await.
	pollEvery = 250 * time.Millisecond
	// startMax limits the wait for a new cluster.
	startMax = 2 * time.Minute
)

// Config describes a cluster. The Nth daemon of each kind runs on machine N, which is a zone of its own.
type Config struct {
	// Site tells the clusters of one test apart. Machine N has the address 10.0.Site.N.
	Site int
	// These are the numbers of daemons. There must be a metaserver.
	Metaservers, Chunkservers, Gateways, Workers int
	// Open leaves the cluster without certificates.
	Open bool
	// TwoReplicas creates the default pool with two replicas. From the third machine on, one with a metaserver but without a
	// disk or a gateway is then a witness.
	TwoReplicas bool
	// DiskSize is the size of each disk in bytes.
	DiskSize int64
	// Seed selects what a kill does to the unsynced data of a disk, and which packets a link loses.
	Seed uint64
	// These functions, if set, adjust the configuration of each new daemon.
	Metaserver  func(*metaserver.Config)
	Chunkserver func(*chunkserver.Config)
	Gateway     func(*gateway.Config)
	Worker      func(*worker.Config)
}

// Default returns a closed cluster that can lose any one daemon, except for its worker, and rebuild.
func Default() Config {
	return Config{Metaservers: 2, Chunkservers: 4, Gateways: 2, Workers: 1, DiskSize: 4 << 30}
}

// Small returns the cheapest closed cluster with three replicas.
func Small() Config {
	return Config{Metaservers: 1, Chunkservers: 3, Gateways: 1, Workers: 1, DiskSize: 4 << 30}
}

// Cluster is a running cluster.
type Cluster struct {
	Etcd         *testetcd.Etcd
	Machines     []*Machine
	Metaservers  []*Metaserver
	Chunkservers []*Chunkserver
	Gateways     []*Gateway
	Workers      []*Worker
	// Client calls the metaservers as root on machine 1, and Admin is its Admin service. No partition affects them,
	// unless it isolates a metaserver.
	Client *metaclient.Client
	Admin  metav1.AdminClient
	// SealKeyFile holds the metaservers' seal key.
	SealKeyFile string
	// DropDescriptions is metaserver.Options.DropDescriptions, for all metaservers.
	DropDescriptions atomic.Bool

	t       testing.TB
	cfg     Config
	dir     string
	daemons []*Daemon
	log     *logBuffer
	// hostNodes counts the calls of NewHostNode.
	hostNodes int
	// endReports has a function for each machine that has reported its system disk.
	endReports map[*Machine]func()
}

// Test runs f in virtual time, with a cluster that New has started.
func Test(t *testing.T, cfg Config, f func(t *testing.T, c *Cluster)) {
	t.Helper()
	simnet.Test(t, func(t *testing.T) { f(t, New(t, cfg)) })
}

// New starts a cluster, and waits until its daemons are up and its copysets, if it has enough disks, are complete. Call
// it inside simnet.Test. The cluster ends with the test, and prints the end of its log if the test has failed.
func New(t testing.TB, cfg Config) *Cluster {
	t.Helper()
	c := &Cluster{t: t, cfg: cfg, dir: t.TempDir(), log: &logBuffer{}, endReports: map[*Machine]func(){}}
	c.Etcd = testetcd.New(t, fmt.Sprintf("10.0.%d.250:2379", cfg.Site))
	t.Cleanup(c.close)
	c.writeSealKey()
	first := c.newMachine()
	c.AddMetaserver(first)
	if !cfg.Open {
		c.initTrust(first)
	}
	c.connect()
	for n := 2; n <= max(cfg.Metaservers, cfg.Chunkservers, cfg.Gateways, cfg.Workers); n++ {
		switch {
		case n > cfg.Metaservers:
			c.AddMachine()
		case cfg.TwoReplicas && n > max(cfg.Chunkservers, cfg.Gateways, 2):
			c.AddWitness()
		default:
			c.AddMetaserver(c.AddMachine(trust.Metaserver))
		}
	}
	if cfg.TwoReplicas {
		c.createPoolWithTwoReplicas()
	}
	for _, m := range c.Machines[:cfg.Chunkservers] {
		c.AddChunkserver(m)
	}
	for _, m := range c.Machines[:cfg.Gateways] {
		c.AddGateway(m)
	}
	for _, m := range c.Machines[:cfg.Workers] {
		c.AddWorker(m)
	}
	c.AwaitStatus("the start of the cluster", startMax, c.started)
	return c
}

func (c *Cluster) createPoolWithTwoReplicas() {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), callMax)
	defer cancel()
	_, err := c.Admin.CreatePool(ctx, &metav1.CreatePoolRequest{Name: "default", Replicas: 2})
	c.check(err)
}

// Replicas returns the replica count with which the default pool has started.
func (c *Cluster) Replicas() int {
	if c.cfg.TwoReplicas {
		return 2
	}
	return c.Metaservers[0].Config.Replicas
}

// connect sets Client and Admin.
func (c *Cluster) connect() {
	c.t.Helper()
	identity, err := trust.Open(c.Machines[0].IdentityDir, trust.Metaserver, nil)
	c.check(err)
	c.Client = c.Dial(identity)
	c.Admin = c.Client.Admin()
}

// Dial returns a client with the given credentials, which may be nil. It is closed when the test ends.
func (c *Cluster) Dial(identity *trust.Identity) *metaclient.Client {
	c.t.Helper()
	client, err := metaclient.Dial(c.MetaAddresses(), metaclient.Options{Identity: identity})
	c.check(err)
	c.t.Cleanup(func() { _ = client.Close() })
	return client
}

// MetaAddresses returns the addresses of the metaservers in Config, and of those that were added later.
func (c *Cluster) MetaAddresses() []string {
	var addresses []string
	for n := 1; n <= c.cfg.Metaservers; n++ {
		addresses = append(addresses, fmt.Sprintf("%s:%d", c.ip(n), metaserverPort))
	}
	for _, m := range c.Metaservers[min(c.cfg.Metaservers, len(c.Metaservers)):] {
		addresses = append(addresses, m.Address)
	}
	return addresses
}

func (c *Cluster) started(s *metav1.ClusterStatusReply) bool {
	if len(s.GetMetaservers()) < c.cfg.Metaservers {
		return false
	}
	if c.cfg.Chunkservers < c.Replicas() && !c.Metaservers[0].Config.GrowReplicas || c.cfg.Chunkservers == 0 {
		return true
	}
	leaders := uint32(0)
	for _, chunkserver := range s.GetChunkservers() {
		leaders += chunkserver.GetLeaders()
	}
	return s.GetCopysets() > 0 && leaders == s.GetCopysets() && s.GetCopysetsDegraded() == 0
}

// Daemons returns all daemons, in the order in which they were added.
func (c *Cluster) Daemons() []*Daemon { return c.daemons }

// Daemon returns the daemon with a name such as meta-1, chunkserver-2, gateway-1 or worker-1.
func (c *Cluster) Daemon(name string) *Daemon {
	c.t.Helper()
	for _, d := range c.daemons {
		if d.Name == name {
			return d
		}
	}
	c.t.Fatalf("the cluster has no daemon %q", name)
	return nil
}

// Active waits for an active metaserver, and returns it.
func (c *Cluster) Active() *Metaserver {
	c.t.Helper()
	var active *Metaserver
	c.Await("an active metaserver", startMax, func() error {
		for _, m := range c.Metaservers {
			if m.Active() {
				active = m
				return nil
			}
		}
		return errors.New("there is none")
	})
	return active
}

// Heal ends all partitions and faults of links, also those of other clusters, and restores the links of portals.
func (c *Cluster) Heal() {
	simnet.Current().Heal()
	c.Etcd.Node.SetIsolated(false)
	for _, d := range c.daemons {
		d.Node.SetIsolated(false)
		d.Node.SetUnplugged(false)
	}
	for _, m := range c.Machines {
		m.leaseClock.setStopped(false)
	}
}

// Status returns the status of the cluster.
func (c *Cluster) Status() (*metav1.ClusterStatusReply, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), callMax)
	defer cancel()
	return c.Admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{})
}

// Await calls f until it returns nil. After limit, the test fails with f's last error.
func (c *Cluster) Await(what string, limit time.Duration, f func() error) {
	c.t.Helper()
	pause := func(waited time.Duration) time.Duration { return max(pollEvery, waited/50) }
	testenv.Poll{Limit: limit, Pause: pause}.Succeeds(c.t, what, f)
}

// AwaitStatus waits for a status that meets a condition, and returns it.
func (c *Cluster) AwaitStatus(what string, limit time.Duration, ok func(*metav1.ClusterStatusReply) bool) *metav1.ClusterStatusReply {
	c.t.Helper()
	var s *metav1.ClusterStatusReply
	c.Await(what, limit, func() (err error) {
		s, err = c.Status()
		if err != nil || ok(s) {
			return err
		}
		return fmt.Errorf("the status has %d problems:\n%s", len(s.GetProblems()), strings.Join(s.GetProblems(), "\n"))
	})
	return s
}

// AwaitHealthy waits until the status has no problem.
func (c *Cluster) AwaitHealthy(limit time.Duration) *metav1.ClusterStatusReply {
	c.t.Helper()
	return c.AwaitStatus("a healthy cluster", limit, (*metav1.ClusterStatusReply).GetHealthy)
}

// AwaitAlarm waits for an alarm with the given id, and returns it.
func (c *Cluster) AwaitAlarm(id string, limit time.Duration) *metav1.Alarm {
	c.t.Helper()
	var found *metav1.Alarm
	c.AwaitStatus("the alarm "+id, limit, func(s *metav1.ClusterStatusReply) bool {
		for _, a := range s.GetAlarms() {
			if a.GetId() == id {
				found = a
				return true
			}
		}
		return false
	})
	return found
}

func (c *Cluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *Cluster) close() {
	c.log.report(c.t)
	c.Heal()
	for _, d := range c.daemons {
		d.kill()
	}
	for _, d := range c.daemons {
		d.wait()
	}
}
