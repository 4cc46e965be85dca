package machine

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/configs"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

// The kinds of daemons, as in DaemonStatus.Role.
const (
	roleEtcd        = "etcd"
	roleMetaserver  = "metaserver"
	roleChunkserver = "chunkserver"
	roleGateway     = "gateway"
	roleWorker      = "worker"
	roleConsole     = "console"
)

// stopOrder has the step in which each kind of daemon stops. A gateway needs the chunkservers to finish its commands, and
// tells a metaserver that it leaves. So does a worker. A metaserver needs etcd to hand over to a standby.
var stopOrder = map[string]int{roleGateway: 0, roleWorker: 0, roleConsole: 0, roleChunkserver: 1, roleMetaserver: 2, roleEtcd: 3}

// spec describes a daemon that a machine may run.
type spec struct {
	name, role string
	// disk is the index of a chunkserver in Config.Disks.
	disk int
	// dir is the data directory, admin the address of /readyz, and advertised the address that the cluster knows, if that
	// is not the first port. All may be empty.
	dir, admin, advertised string
	ports                  []Port
	// args follow the role on the command line. text is the configuration file, empty for the console.
	args []string
	text string
	// offer is set for the built-in etcd.
	offer *metav1.EtcdOffer
	// mayBeRefused is set for a worker that may lack a certificate. It counts as ready even if the cluster refuses it.
	mayBeRefused bool
	// check validates the daemon's configuration.
	check func() error
}

// same reports whether a daemon that was started for s needs no restart for o.
func (s *spec) same(o *spec) bool {
	return o != nil && s.text == o.text && slices.Equal(s.args, o.args)
}

// consoleConfig holds the flags of the console that machine.yaml can override.
type consoleConfig struct {
	Listen string `yaml:"listen"`
	Cert   string `yaml:"tls-cert"`
	Key    string `yaml:"tls-key"`
}

// defaults returns a pointer to the default configuration of a kind of daemon.
func defaults(role string) any {
	for _, r := range daemon.Roles {
		if r.Name == role {
			return r.Config()
		}
	}
	return &consoleConfig{}
}

// plan returns the daemons in start order.
func (c *Config) plan() ([]*spec, error) {
	var specs []*spec
	var first error
	add := func(s *spec, err error) {
		specs = append(specs, s)
		first = cmp.Or(first, err)
	}
	if c.StandaloneEtcd || c.RunsEtcd() {
		add(c.etcdSpec())
	}
	if c.Has(roleMetaserver) {
		add(c.metaserverSpec())
	}
	for i := range c.Disks {
		add(c.chunkserverSpec(i))
	}
	if c.Has(roleGateway) {
		add(c.gatewaySpec())
	}
	if c.Has(roleMetaserver) {
		add(c.consoleSpec())
	}
	if c.Has(roleMetaserver) || c.Has(roleWorker) {
		add(c.workerSpec(specs))
	}
	if first != nil {
		return nil, first
	}
	return specs, nil
}

// ownMetaserver returns the metaservers in a generated configuration. Daemons learn the others from the identity directory.
func (c *Config) ownMetaserver() []string { return []string{c.MetaAddress()} }

// override applies overrides, which the file has at key, to a daemon's configuration.
func override(key string, keys map[string]any, cfg any) error {
	if len(keys) == 0 {
		return nil
	}
	return daemon.NewDecoder("configuration").Into(key, nodeOf(keys), cfg)
}

// generate completes the spec and the configuration of a daemon.
func (c *Config) generate(s *spec, cfg daemon.Config, adminPort int) error {
	cfg.Base().AdminListen, cfg.Base().IdentityDir = c.HostPort(adminPort), c.IdentityDir
	daemon.SetOpen(cfg, c.Open)
	err := override("overrides."+s.role, c.Overrides[s.role], cfg)
	if s.role == roleChunkserver {
		err = cmp.Or(err, override(diskKey(s.disk)+".overrides", c.Disks[s.disk].Overrides, cfg))
	}
	text, bad := daemon.MarshalConfig(cfg)
	s.text = string(text)
	s.admin = cfg.Base().AdminListen
	s.check = func() error { return daemon.Check(cfg) }
	return cmp.Or(err, bad)
}

// listens adds addresses to the ports of a daemon.
func (s *spec) listens(key string, addresses ...string) {
	for _, a := range addresses {
		if a != "" {
			s.ports = append(s.ports, Port{Daemon: s.name, Address: a, Optional: s.role == roleWorker, key: key})
		}
	}
}

func (c *Config) etcdSpec() (*spec, error) {
	s := &spec{name: roleEtcd, role: roleEtcd}
	cfg := c.EtcdConfig()
	if c.StandaloneEtcd {
		cfg = daemon.Etcd.Config().(*daemon.EtcdConfig)
		cfg.Dir = c.EtcdDir()
	}
	err := c.generate(s, cfg, PortEtcdAdmin)
	s.dir = cfg.Dir
	s.listens("listen", cfg.Listen)
	if !c.StandaloneEtcd {
		s.offer = etcdOffer(cfg)
	}
	s.listens("admin-listen", s.admin)
	return s, err
}

func (c *Config) metaserverSpec() (*spec, error) {
	s := &spec{name: roleMetaserver, role: roleMetaserver}
	cfg := daemon.Metaserver.Config().(*daemon.MetaserverConfig)
	cfg.Name = c.Name
	cfg.Listen = c.HostPort(PortMetaserver)
	cfg.Dir = filepath.Join(c.Dir, "metaserver")
	cfg.GrowReplicas = true
	c.UseEtcd(&cfg.Config)
	err := c.generate(s, cfg, PortMetaserverAdmin)
	s.dir, s.advertised = cfg.Dir, cfg.Advertise
	s.listens("listen", cfg.Listen)
	s.listens("admin-listen", s.admin)
	return s, err
}

func (c *Config) chunkserverSpec(index int) (*spec, error) {
	d := c.Disks[index]
	s := &spec{name: d.Name(), role: roleChunkserver, disk: index, dir: d.Dir}
	cfg := daemon.Chunkserver.Config().(*daemon.ChunkserverConfig)
	cfg.Dir = d.Dir
	cfg.Listen = c.HostPort(PortChunkserver + d.Number - 1)
	cfg.Metaservers = c.ownMetaserver()
	cfg.Pool = cmp.Or(d.Pool, cfg.Pool)
	cfg.Zone = c.Zone
	cfg.Server = c.Name
	err := c.generate(s, cfg, PortChunkserverAdmin+d.Number-1)
	s.advertised = cfg.Advertise
	s.listens("listen", cfg.Listen)
	s.listens("admin-listen", s.admin)
	return s, err
}

func (c *Config) gatewaySpec() (*spec, error) {
	s := &spec{name: roleGateway, role: roleGateway}
	cfg := daemon.Gateway.Config().(*daemon.GatewayConfig)
	cfg.Name = c.Name
	cfg.Portals = slices.Clone(c.Portals)
	cfg.Metaservers = c.ownMetaserver()
	if len(c.Portals) == 0 {
		cfg.Portals = []string{c.HostPort(PortGateway)}
	}
	err := c.generate(s, cfg, PortGatewayAdmin)
	s.listens("portals", cfg.Portals...)
	s.listens("admin-listen", s.admin)
	return s, err
}

// workerSpec avoids the ports of the other daemons, because a file from before there were workers may have assigned any.
func (c *Config) workerSpec(others []*spec) (*spec, error) {
	unused := func(port int) int {
		for slices.ContainsFunc(others, func(o *spec) bool {
			return slices.ContainsFunc(o.ports, func(p Port) bool { return overlap(p.Address, c.HostPort(port)) })
		}) {
			port++
		}
		return port
	}
	s := &spec{name: roleWorker, role: roleWorker, mayBeRefused: c.Open}
	cfg := daemon.Worker.Config().(*daemon.WorkerConfig)
	port := unused(PortWorker)
	cfg.Name = c.Name
	cfg.Listen = c.HostPort(port)
	cfg.Metaservers = c.ownMetaserver()
	err := c.generate(s, cfg, unused(max(PortWorkerAdmin, port+1)))
	s.advertised = cfg.Advertise
	s.listens("listen", cfg.Listen)
	s.listens("admin-listen", s.admin)
	return s, err
}

// consoleSpec never passes --anonymous. The console uses the machine's certificate only for its charts.
func (c *Config) consoleSpec() (*spec, error) {
	s := &spec{name: roleConsole, role: roleConsole, dir: c.ConsoleDir()}
	cfg := &consoleConfig{Listen: c.HostPort(PortConsole)}
	err := override("overrides.console", c.Overrides[roleConsole], cfg)
	s.args = []string{"--listen", cfg.Listen, "--meta", strings.Join(c.ownMetaserver(), ","), "--identity-dir", c.IdentityDir, "--dir", s.dir}
	if cfg.Cert != "" || cfg.Key != "" {
		s.args = append(s.args, "--tls-cert", cfg.Cert, "--tls-key", cfg.Key)
	}
	s.check = func() error { return configs.Listen("listen", cfg.Listen) }
	s.listens("listen", cfg.Listen)
	return s, err
}
