package machine

import (
	"path/filepath"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/daemon"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// EtcdPort is the port of the built-in etcd.
const EtcdPort = 7410

// RunsEtcd reports whether the machine runs the built-in etcd.
func (c *Config) RunsEtcd() bool { return c.Has(trust.Metaserver) && len(c.Etcd) == 0 }

// EtcdDir returns the data directory of the machine's etcd member.
func (c *Config) EtcdDir() string { return filepath.Join(c.Dir, "etcd") }

// EtcdConfig returns the configuration of the built-in etcd.
func (c *Config) EtcdConfig() *daemon.EtcdConfig {
	cfg := daemon.Etcd.Config().(*daemon.EtcdConfig)
	cfg.Dir, cfg.Listen = c.EtcdDir(), c.HostPort(EtcdPort)
	return cfg
}

// UseEtcd sets the keys with which a metaserver finds etcd.
func (c *Config) UseEtcd(m *metaserver.Config) {
	if m.Etcd = c.Etcd; c.RunsEtcd() {
		m.Etcd = []string{c.HostPort(EtcdPort)}
	}
}

// etcdOffer describes the member that a machine could run. e may be nil.
func etcdOffer(e *daemon.EtcdConfig) *metav1.EtcdOffer {
	if e == nil {
		return nil
	}
	return &metav1.EtcdOffer{ClientAddress: e.Listen}
}
