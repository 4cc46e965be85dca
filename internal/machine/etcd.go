package machine

import (
	"path/filepath"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/internal/machine/etcdmember"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// EtcdPort is the port of the built-in etcd, for metaservers and other members.
const EtcdPort = 7410

// RunsEtcd reports whether the machine runs the daemon of the built-in etcd. The daemon idles unless the active
// metaserver gives it a member.
func (c *Config) RunsEtcd() bool { return c.Has(trust.Metaserver) && len(c.Etcd) == 0 }

// EtcdDir returns the data directory of the machine's etcd member.
func (c *Config) EtcdDir() string { return filepath.Join(c.Dir, "etcd") }

// FoundEtcd permits the machine to create the first etcd member, unless it has one. Call it only while the machine has
// no certificate: a machine that has lost its member must not create a second etcd.
func (c *Config) FoundEtcd() error { return etcdmember.Found(c.EtcdDir()) }

// EtcdConfig returns the configuration of the built-in etcd, without overrides.
func (c *Config) EtcdConfig() *daemon.EtcdConfig {
	cfg := daemon.Etcd.Config().(*daemon.EtcdConfig)
	cfg.Dir = c.EtcdDir()
	cfg.Listen = c.HostPort(EtcdPort)
	cfg.Managed = true
	return cfg
}

// EffectiveEtcd returns the configuration of the built-in etcd, with overrides.
func (c *Config) EffectiveEtcd() (*daemon.EtcdConfig, error) {
	cfg := c.EtcdConfig()
	return cfg, c.generate(&spec{name: roleEtcd, role: roleEtcd}, cfg, PortEtcdAdmin)
}

// UseEtcd sets the keys with which a metaserver finds etcd.
func (c *Config) UseEtcd(m *metaserver.Config) {
	m.Etcd, m.BuiltinEtcd = c.Etcd, c.RunsEtcd()
	if m.BuiltinEtcd {
		cfg, _ := c.EffectiveEtcd() // etcdSpec reports the error
		m.Etcd = []string{cfg.Advertised()}
	}
}

// etcdOffer reports the daemon of the built-in etcd to the active metaserver.
func etcdOffer(e *daemon.EtcdConfig) *metav1.EtcdOffer {
	return &metav1.EtcdOffer{ClientAddress: e.Advertised()}
}
