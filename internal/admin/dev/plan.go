package dev

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/gateway"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// The ports of a dev cluster, as offsets from the meta port. docs/dev.md lists them.
const (
	portEtcd             = 10
	portEtcdPeer         = 11
	portEtcdAdmin        = 12
	portChunkserver      = 20
	portMetaserverAdmin  = 40
	portChunkserverAdmin = 50
	portWorker           = 70
	portWorkerAdmin      = 75
	portGatewayAdmin     = 80
	portConsole          = 90
)

// copysetsPerChunkserver is the number of copysets of a chunkserver in a dev cluster. With fewer copysets, more writes
// share a raft message, which suits a machine with few cores.
const copysetsPerChunkserver = 12

// instance is one daemon of a dev cluster.
type instance struct {
	role   daemon.Role
	number int
	cfg    daemon.Config
}

func (i *instance) name() string { return fmt.Sprintf("%s-%d", i.role.Name, i.number) }

func (i *instance) configFile(dir string) string {
	return filepath.Join(dir, "conf", i.name()+".yaml")
}
func (i *instance) logFile(dir string) string { return filepath.Join(dir, "log", i.name()+".log") }
func (i *instance) dataDir(dir string) string { return filepath.Join(dir, i.name()) }
func (i *instance) pidFile(dir string) string { return filepath.Join(dir, "run", i.name()+".pid") }

// addresses returns all addresses on which the instance listens.
func (i *instance) addresses() []string {
	out := []string{i.cfg.Base().AdminListen}
	switch c := i.cfg.(type) {
	case *daemon.EtcdConfig:
		out = append(out, c.Listen)
	case *daemon.MetaserverConfig:
		out = append(out, c.Listen)
	case *daemon.ChunkserverConfig:
		out = append(out, c.Listen)
	case *daemon.GatewayConfig:
		out = append(out, c.Portals...)
	case *daemon.WorkerConfig:
		out = append(out, c.Listen)
	}
	return out
}

// metaAddresses returns the addresses of the metaservers.
func (o *options) metaAddresses() []string {
	var out []string
	for n := range o.metaservers {
		out = append(out, mustAddPort(o.meta, n))
	}
	return out
}

// etcdAddresses returns the addresses of etcd.
func (o *options) etcdAddresses() []string {
	if len(o.etcd) > 0 {
		return o.etcd
	}
	return []string{mustAddPort(o.meta, portEtcd)}
}

// plan determines the daemons of the cluster and writes their configuration files. It returns the daemons in start
// order.
func plan(o *options) ([]*instance, error) {
	seal := o.sealKeyFile()
	if err := makeSealKey(seal); err != nil {
		return nil, err
	}
	if err := trust.MakePrivate(o.identityDir()); err != nil {
		return nil, err
	}
	var all []*instance
	add := func(r daemon.Role, n int, cfg daemon.Config, adminPort int) {
		cfg.Base().AdminListen = mustAddPort(o.meta, adminPort)
		cfg.Base().LogLevel, cfg.Base().IdentityDir = o.logLevel, o.identityDir()
		all = append(all, &instance{role: r, number: n, cfg: cfg})
	}
	if len(o.etcd) == 0 {
		c := daemon.Etcd.Config().(*daemon.EtcdConfig)
		c.Dir = filepath.Join(o.dir, "etcd-1")
		c.Listen = mustAddPort(o.meta, portEtcd)
		c.PeerListen = mustAddPort(o.meta, portEtcdPeer)
		add(daemon.Etcd, 1, c, portEtcdAdmin)
	}
	for n := range o.metaservers {
		add(daemon.Metaserver, n+1, &daemon.MetaserverConfig{Config: o.metaserver(n, seal)}, portMetaserverAdmin+n)
	}
	for n := range o.chunkservers {
		add(daemon.Chunkserver, n+1, &daemon.ChunkserverConfig{Config: o.chunkserver(n)}, portChunkserverAdmin+n)
	}
	for n := range o.gateways {
		c := gateway.Default()
		c.Name = gatewayName(n)
		c.Portals = []string{mustAddPort(o.portal, n)}
		c.Metaservers = o.metaAddresses()
		add(daemon.Gateway, n+1, &daemon.GatewayConfig{Config: c}, portGatewayAdmin+n)
	}
	ports := plannedPorts{}
	ports.add(mustAddPort(o.meta, portConsole))
	for _, c := range listenAddresses(all) {
		ports.add(c.address)
	}
	for n := range o.workers {
		c := daemon.Worker.Config().(*daemon.WorkerConfig)
		c.Name, c.Metaservers = fmt.Sprintf("worker-%d", n+1), o.metaAddresses()
		add(daemon.Worker, n+1, c, portWorkerAdmin+n)
		c.Listen = ports.choose(mustAddPort(o.meta, portWorker+n))
		c.AdminListen = ports.choose(c.AdminListen)
	}
	for _, i := range all {
		if err := i.cfg.Validate(); err != nil {
			return nil, fmt.Errorf("%s: %w", i.name(), err)
		}
		text, err := daemon.MarshalConfig(i.cfg)
		if err != nil {
			return nil, err
		}
		if err := os.WriteFile(i.configFile(o.dir), text, 0o600); err != nil {
			return nil, err
		}
	}
	return all, nil
}

func (o *options) metaserver(n int, seal string) metaserver.Config {
	c := metaserver.Default()
	c.Name = fmt.Sprintf("metaserver-%d", n+1)
	c.Listen = mustAddPort(o.meta, n)
	c.Etcd = o.etcdAddresses()
	c.SealKeyFile = seal
	c.Dir = filepath.Join(o.dir, fmt.Sprintf("metaserver-%d", n+1))
	c.CopysetsPerChunkserver = copysetsPerChunkserver
	c.DevDir = o.dir
	c.CopysetSettle = time.Second
	c.LoopbackBackupAdmin = !o.closed && c.ListensOnLoopback()
	return c
}

func (o *options) chunkserver(n int) chunkserver.Config {
	c := chunkserver.Default()
	c.Dir = filepath.Join(o.dir, fmt.Sprintf("chunkserver-%d", n+1))
	c.Listen, c.Metaservers = mustAddPort(o.meta, portChunkserver+n), o.metaAddresses()
	c.Zone, c.Server = fmt.Sprintf("zone-%d", n%o.zones+1), fmt.Sprintf("server-%d", n+1)
	return c
}

// makeSealKey creates the key that encrypts CHAP secrets, unless the file exists.
func makeSealKey(path string) error {
	if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	key := make([]byte, 32)
	_, _ = rand.Read(key) // never fails
	return atomicfile.Write(path, []byte(hex.EncodeToString(key)+"\n"), 0o600)
}
