package daemon

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/configs"
	"github.com/ashlar-storage/ashlar/internal/machine/etcdmember"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// EtcdConfig configures the built-in etcd.
type EtcdConfig struct {
	Common `yaml:",squash"`
	Access `yaml:",squash"`
	// Dir is the data directory.
	Dir string `yaml:"dir"`
	// Listen is the HOST:PORT for the metaservers and the other members.
	Listen string `yaml:"listen"`
	// Advertise is the HOST:PORT at which they reach it. It defaults to Listen.
	Advertise string `yaml:"advertise"`
	// Managed lets the active metaserver decide whether the daemon runs a member, and with which others. Otherwise it
	// runs a single member, and an empty directory becomes a new etcd.
	Managed bool `yaml:"managed"`
	// PeerListen is the HOST:PORT that identifies a single member in its data. The port is never opened.
	PeerListen string `yaml:"peer-listen"`
	// Metaservers provide the cluster's trust state if no other daemon shares IdentityDir.
	Metaservers []string `yaml:"metaservers"`
}

// Etcd is the role of the built-in etcd.
var Etcd = Role{
	Name:  "etcd",
	Short: "Run the built-in etcd, which stores the metadata",
	Config: func() Config {
		return &EtcdConfig{
			Common: Common{LogLevel: "warn", IdentityDir: trust.DefaultDir},
			Dir:    "/var/lib/ashlar/etcd", Listen: "127.0.0.1:2379", PeerListen: "127.0.0.1:2380", Metaservers: []string{},
		}
	},
}

// Advertised returns the HOST:PORT at which others reach the daemon.
func (c *EtcdConfig) Advertised() string { return cmp.Or(c.Advertise, c.Listen) }

// Validate implements Config.
func (c *EtcdConfig) Validate() error {
	if c.Dir == "" {
		return configs.Errorf("dir", "etcd needs a data directory")
	}
	if err := configs.Listen("listen", c.Listen); err != nil {
		return err
	}
	if c.Advertise != "" {
		if err := configs.Address("advertise", c.Advertise); err != nil {
			return err
		}
	}
	for _, address := range c.Metaservers {
		if err := configs.Address("metaservers", address); err != nil {
			return err
		}
	}
	switch {
	case !c.Managed:
	case configs.Wildcard(c.Advertised()):
		return configs.Errorf("advertise", "%q is a wildcard: set the HOST:PORT at which others reach this etcd", c.Advertised())
	case !filepath.IsAbs(c.Dir):
		return configs.Errorf("dir", "a managed etcd needs an absolute path")
	case !filepath.IsAbs(c.IdentityDir):
		return configs.Errorf("identity-dir", "a managed etcd needs an absolute path")
	}
	return configs.Listen("peer-listen", c.PeerListen)
}

// build implements Config.
func (c *EtcdConfig) build(e env) (daemon, error) {
	o := etcdmember.Options{Dir: c.Dir, Listen: c.Listen, Advertise: c.Advertised(), Identity: e.identity, Log: e.log}
	if c.Managed {
		return etcdmember.New(o), nil
	}
	return &singleEtcd{o: o, peer: c.PeerListen}, nil
}

// singleEtcd is the daemon of a member that the cluster does not manage.
type singleEtcd struct {
	o     etcdmember.Options
	peer  string
	ready atomic.Bool
}

// Ready implements daemon.
func (d *singleEtcd) Ready() error {
	if !d.ready.Load() {
		return errors.New("etcd is starting")
	}
	return nil
}

// Run implements daemon.
func (d *singleEtcd) Run(ctx context.Context) error {
	return etcdmember.RunSingle(ctx, d.o, d.peer, func() { d.ready.Store(true) })
}
