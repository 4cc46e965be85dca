package daemon

import (
	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/gateway"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Roles are the kinds of daemons.
var Roles = []Role{Etcd, Metaserver, Chunkserver, Gateway, Worker}

// MetaserverConfig is the configuration file of a metaserver.
type MetaserverConfig struct {
	Common            `yaml:",squash"`
	Access            `yaml:",squash"`
	metaserver.Config `yaml:",squash"`
}

// Metaserver is the role that manages the cluster's metadata.
var Metaserver = Role{
	Name:  "metaserver",
	Short: "Run a metaserver (cluster metadata; one is active, the others are standbys)",
	Config: func() Config {
		return &MetaserverConfig{Common{AdminListen: "127.0.0.1:7440", LogLevel: "info", IdentityDir: trust.DefaultDir}, Access{}, metaserver.Default()}
	},
}

// build implements Config.
func (c *MetaserverConfig) build(e env) (daemon, error) {
	return metaserver.New(c.Config, metaserver.Options{Log: e.log, Registry: e.registry, VolumeRegistry: e.volumeRegistry, Identity: e.identity, Version: Version})
}

// ChunkserverConfig is the configuration file of a chunkserver.
type ChunkserverConfig struct {
	Common             `yaml:",squash"`
	Access             `yaml:",squash"`
	chunkserver.Config `yaml:",squash"`
}

// Chunkserver is the role that stores the data of one disk.
var Chunkserver = Role{
	Name:  "chunkserver",
	Short: "Run a chunkserver, which stores the data of one disk",
	Config: func() Config {
		return &ChunkserverConfig{Common{AdminListen: "127.0.0.1:7450", LogLevel: "info", IdentityDir: trust.DefaultDir}, Access{}, chunkserver.Default()}
	},
}

// build implements Config.
func (c *ChunkserverConfig) build(e env) (daemon, error) {
	useHugePages()
	return chunkserver.New(c.Config, chunkserver.Options{
		Log: e.log, Registry: e.registry, Identity: e.identity, IdentityDir: c.IdentityDir, Version: Version, AdminAddress: c.AdminListen,
	})
}

// GatewayConfig is the configuration file of a gateway.
type GatewayConfig struct {
	Common         `yaml:",squash"`
	gateway.Config `yaml:",squash"`
}

// Gateway is the role of the iSCSI target.
var Gateway = Role{
	Name:  "gateway",
	Short: "Run a gateway: the iSCSI target that hosts attach to",
	Config: func() Config {
		return &GatewayConfig{Common{AdminListen: "127.0.0.1:7480", LogLevel: "info", IdentityDir: trust.DefaultDir}, gateway.Default()}
	},
}

// build implements Config.
func (c *GatewayConfig) build(e env) (daemon, error) {
	useHugePages()
	return gateway.New(c.Config, gateway.Options{
		Log: e.log, Registry: e.registry, Identity: e.identity, Version: Version, AdminAddress: c.AdminListen,
	})
}

var (
	_ daemon = (*metaserver.Server)(nil)
	_ daemon = (*chunkserver.Server)(nil)
	_ daemon = (*gateway.Gateway)(nil)
)
