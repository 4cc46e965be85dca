package testcluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/gateway"
	"github.com/ashlar-storage/ashlar/internal/backup/worker"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// The ports of a machine's first daemon of each kind.
const (
	metaserverPort  = 7400
	chunkserverPort = 7500
	gatewayPort     = 3260
	workerPort      = 7470
)

// These sizes are below the defaults, to save CPU time and memory.
const (
	copysetsPerChunkserver = 4
	segmentSize            = 8 << 20
	growStep               = 4 << 20
	logBytes               = 256 << 20
	reserveBytes           = 64 << 20
	cacheBytes             = 4 << 20
)

// Metaserver is a metaserver. A change of Config takes effect at the next start, as for the other daemons.
type Metaserver struct {
	*Daemon
	Config metaserver.Config
}

// AddMetaserver starts a metaserver on a machine that has the role, and waits until it is ready.
func (c *Cluster) AddMetaserver(on *Machine) *Metaserver {
	c.t.Helper()
	name := fmt.Sprint("meta-", len(c.Metaservers)+1)
	m := &Metaserver{Daemon: c.newDaemon(on, trust.Metaserver, name, metaserverPort), Config: metaserver.Default()}
	m.Config.Name = name
	m.Config.Listen = m.Address
	m.Config.Dir = filepath.Join(c.dir, name)
	m.Config.Etcd = []string{c.Etcd.Address}
	m.Config.SealKeyFile = c.SealKeyFile
	m.Config.CopysetsPerChunkserver = copysetsPerChunkserver
	if c.cfg.Metaserver != nil {
		c.cfg.Metaserver(&m.Config)
	}
	m.build = func(e env) (service, error) {
		// No machine's failure affects etcd, which has a node of its own.
		s, err := metaserver.New(m.Config, metaserver.Options{
			Log: e.log, Registry: e.registry, Identity: e.identity, Version: Version, IndependentEtcd: true, DropDescriptions: &c.DropDescriptions,
			VolumeRegistry: e.volumes,
		})
		return service{s, "metaserver " + m.Address, []string{m.Address}}, err
	}
	c.Metaservers = append(c.Metaservers, m)
	m.Start()
	m.AwaitReady()
	return m
}

// Active reports whether the metaserver is running, and considers itself the active one.
func (m *Metaserver) Active() bool {
	return m.Running() && m.process.daemon.(*metaserver.Server).Active()
}

// WipeDir kills the metaserver and deletes its data directory.
func (m *Metaserver) WipeDir() {
	m.cluster.t.Helper()
	m.Kill()
	m.cluster.check(os.RemoveAll(m.Config.Dir))
}

// Chunkserver is a chunkserver with a disk in memory. The Nth one that is added registers with the id N, unless a disk
// was replaced before.
type Chunkserver struct {
	*Daemon
	Config chunkserver.Config
	Disk   *Disk
	// NoRelay is chunkserver.Options.NoRelay, from the next start on.
	NoRelay bool

	// systemRoot has the sysfs of an encrypted disk, or none. The drives of the machine that runs the test stay hidden.
	systemRoot string
}

// AddChunkserver starts a chunkserver with an empty disk, and waits until it is ready. The functions adjust it first.
func (c *Cluster) AddChunkserver(on *Machine, adjust ...func(*Chunkserver)) *Chunkserver {
	c.t.Helper()
	s := c.newChunkserver(on, adjust...)
	s.Start()
	s.AwaitReady()
	return s
}

func (c *Cluster) newChunkserver(on *Machine, adjust ...func(*Chunkserver)) *Chunkserver {
	n := len(c.Chunkservers) + 1
	s := &Chunkserver{Daemon: c.newDaemon(on, trust.Chunkserver, fmt.Sprint("chunkserver-", n), chunkserverPort), Config: chunkserver.Default()}
	s.Config.Dir = fmt.Sprint("/disk-", n)
	s.systemRoot = c.dir
	s.Config.Listen = s.Address
	s.Config.Metaservers = c.MetaAddresses()
	s.Config.Zone = on.Zone
	s.Config.Server = on.Name
	s.Config.Reserve = reserveBytes
	s.Config.LogBytes = logBytes
	s.Config.MapCache = cacheBytes
	s.Config.IndexCache = cacheBytes
	s.Config.ReadCheck = chunkserver.ReadCheckQuorum // whatever machine runs the test
	s.Disk = newDisk(s.Config.Dir, c.cfg.DiskSize, c.cfg.Seed, uint64(n))
	if c.cfg.Chunkserver != nil {
		c.cfg.Chunkserver(&s.Config)
	}
	for _, f := range adjust {
		f(s)
	}
	s.crash = func() { s.Disk.crash() } // Disk may be replaced
	s.build = func(e env) (service, error) {
		fs, index := s.Disk.mount()
		server, err := chunkserver.New(s.Config, chunkserver.Options{
			Log: e.log, Registry: e.registry, Identity: e.identity, Version: Version,
			FS: fs, IndexFS: index, SegmentSize: segmentSize, GrowStep: growStep, SystemRoot: s.systemRoot, NoRelay: s.NoRelay,
			Clock: on.leaseClock.now,
		})
		return service{server, "chunkserver " + s.Address, s.Config.Metaservers}, err
	}
	c.Chunkservers = append(c.Chunkservers, s)
	return s
}

// UUID returns the uuid that is stored on the chunkserver's disk.
func (s *Chunkserver) UUID() [16]byte {
	c := s.cluster
	c.t.Helper()
	const name = "/CHUNKSERVER"
	f, err := s.Disk.files.Open(s.Disk.dir+name, vfs.ReadWrite)
	c.check(err)
	size, err := f.Size()
	c.check(err)
	content := make([]byte, size)
	_, err = f.ReadAt(content, 0)
	c.check(errors.Join(err, f.Close()))
	dir := c.t.TempDir()
	c.check(os.WriteFile(dir+name, content, 0o600))
	uuid, err := chunkserver.ReadUUID(dir)
	c.check(err)
	return uuid
}

// LoseDisk kills the chunkserver and gives it an empty disk, with which it gets a new id at its next start. It returns
// the old disk, which can be put back into Disk.
func (s *Chunkserver) LoseDisk() *Disk {
	s.cluster.t.Helper()
	s.Kill()
	old := s.Disk
	s.Disk = newDisk(old.dir, old.size, old.rng.Uint64(), 0)
	return old
}

// Gateway is a gateway with one portal.
type Gateway struct {
	*Daemon
	Config gateway.Config
}

// AddGateway starts a gateway, and waits until it is ready.
func (c *Cluster) AddGateway(on *Machine) *Gateway {
	c.t.Helper()
	name := fmt.Sprint("gateway-", len(c.Gateways)+1)
	g := &Gateway{Daemon: c.newDaemon(on, trust.Gateway, name, gatewayPort), Config: gateway.Default()}
	g.Config.Name = name
	g.Config.Portals = []string{g.Address}
	g.Config.Metaservers = c.MetaAddresses()
	if c.cfg.Gateway != nil {
		c.cfg.Gateway(&g.Config)
	}
	g.build = func(e env) (service, error) {
		server, err := gateway.New(g.Config, gateway.Options{Log: e.log, Registry: e.registry, Identity: e.identity, Version: Version})
		return service{server, "gateway " + g.Config.Name, g.Config.Metaservers}, err
	}
	c.Gateways = append(c.Gateways, g)
	g.Start()
	g.AwaitReady()
	return g
}

// Worker is a worker.
type Worker struct {
	*Daemon
	Config worker.Config
}

// AddWorker starts a worker, and waits until it is ready.
func (c *Cluster) AddWorker(on *Machine) *Worker {
	c.t.Helper()
	name := fmt.Sprint("worker-", len(c.Workers)+1)
	w := &Worker{Daemon: c.newDaemon(on, trust.Worker, name, workerPort), Config: worker.Default()}
	w.Config.Name = name
	w.Config.Listen = w.Address
	w.Config.Metaservers = c.MetaAddresses()
	if c.cfg.Worker != nil {
		c.cfg.Worker(&w.Config)
	}
	w.build = func(e env) (service, error) {
		server, err := worker.New(w.Config, worker.Options{Log: e.log, Registry: e.registry, Identity: e.identity, Version: Version})
		return service{server, "worker " + w.Config.Name, w.Config.Metaservers}, err
	}
	c.Workers = append(c.Workers, w)
	w.Start()
	w.AwaitReady()
	return w
}
