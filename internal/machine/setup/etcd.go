package setup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// ExternalEtcd describes an etcd that the cluster does not manage. The fields are the metaserver's keys of the same
// names.
type ExternalEtcd struct {
	Endpoints                         []string
	CA, Cert, Key, User, PasswordFile string
}

// etcdKey is a field of ExternalEtcd. Its name is that of its flag and of the metaserver's key.
type etcdKey struct {
	name  string
	value *string
	file  bool
}

func (e *ExternalEtcd) keys() []etcdKey {
	return []etcdKey{
		{"etcd-ca", &e.CA, true},
		{"etcd-cert", &e.Cert, true},
		{"etcd-key", &e.Key, true},
		{"etcd-user", &e.User, false},
		{"etcd-password-file", &e.PasswordFile, true},
	}
}

// etcdOf returns the external etcd of a machine.
func etcdOf(cfg *machine.Config) *ExternalEtcd {
	e := &ExternalEtcd{Endpoints: cfg.Etcd}
	for _, k := range e.keys() {
		*k.value, _ = cfg.Overrides[string(trust.Metaserver)][k.name].(string)
	}
	return e
}

func (e *ExternalEtcd) flags() commandLine {
	var line commandLine
	line.add("etcd", strings.Join(e.Endpoints, ","))
	for _, k := range e.keys() {
		line.add(k.name, *k.value)
	}
	return line
}

// configure makes the machine use the etcd, unless e is empty.
func (e *ExternalEtcd) configure(cfg *machine.Config) (err error) {
	keys := map[string]any{}
	maps.Copy(keys, cfg.Overrides[string(trust.Metaserver)])
	for _, k := range e.keys() {
		switch {
		case *k.value == "":
			continue
		case len(e.Endpoints) == 0:
			return fmt.Errorf("--%s is for an external etcd: add --etcd URL, or leave it out to use the built-in one", k.name)
		case k.file:
			if *k.value, err = filepath.Abs(*k.value); err != nil {
				return err
			}
		}
		keys[k.name] = *k.value
	}
	if len(e.Endpoints) > 0 {
		cfg.Etcd = e.Endpoints
	}
	if len(keys) > 0 {
		overrides := map[string]map[string]any{}
		maps.Copy(overrides, cfg.Overrides)
		overrides[string(trust.Metaserver)], cfg.Overrides = keys, overrides
	}
	return nil
}

// checkEtcd checks that the machine is about to use the cluster's etcd, and that an external one works.
func (r *run) checkEtcd(ctx context.Context, p *plan) error {
	e := etcdOf(p.cfg)
	external := p.cluster.GetExternalEtcd()
	switch {
	case len(e.Endpoints) == 0 && len(external) > 0:
		return fmt.Errorf("the cluster uses an external etcd: add --etcd %s, and the flags for its TLS files and user if it has any", strings.Join(external, ","))
	case len(e.Endpoints) == 0:
		return nil
	case p.cluster != nil && len(external) == 0:
		return errors.New("the cluster has the built-in etcd, or the token lacks the role metaserver: leave out --etcd")
	}
	for _, k := range e.keys() {
		if k.file && *k.value != "" && !r.service.canRead(*k.value) {
			return fmt.Errorf("--%s: the service cannot read %s: put the file into %s, and give it to the user ashlar", k.name, *k.value, filepath.Dir(machine.DefaultFile))
		}
	}
	return e.check(ctx, p.cluster)
}

// errEtcdInUse refuses the external etcd of a new cluster.
var errEtcdInUse = errors.New("etcd already holds the metadata of a cluster")

// config returns the configuration of a metaserver that uses the etcd.
func (e *ExternalEtcd) config() *metaserver.Config {
	m := new(metaserver.Default())
	m.Etcd = e.Endpoints
	m.EtcdCA = e.CA
	m.EtcdCert = e.Cert
	m.EtcdKey = e.Key
	m.EtcdUser = e.User
	m.EtcdPasswordFile = e.PasswordFile
	return m
}

// check connects to etcd. It must hold the metadata of the cluster, or none if that is nil.
func (e *ExternalEtcd) check(ctx context.Context, cluster *metav1.CheckJoinReply) error {
	m := e.config()
	var addresses []string
	for _, endpoint := range e.Endpoints {
		if u, err := url.Parse(endpoint); err == nil && u.Host != "" {
			endpoint = u.Host
		}
		addresses = append(addresses, endpoint)
	}
	if errs := connectAll(ctx, "", addresses); !slices.Contains(errs, nil) {
		return fmt.Errorf("cannot reach etcd at %s (%s): check that it is running, and check --etcd and the firewalls", strings.Join(addresses, ", "), reason(errs[0]))
	}
	if cluster != nil && slices.Equal(addresses, e.Endpoints) && e.CA+e.Cert == "" {
		return nil // it may be "ashlar etcd", which accepts only machines that have joined
	}
	ctx, cancel := context.WithTimeout(ctx, 2*dialMax)
	defer cancel()
	switch used, err := m.HasMetadata(ctx); {
	case err != nil:
		return fmt.Errorf("cannot use etcd at %s (%s): check --etcd and the flags for its TLS files and user", strings.Join(e.Endpoints, ","), reason(err))
	case used && cluster == nil:
		return fmt.Errorf("%w: join that cluster with --join, or run ashlar recover with the same --etcd if its machines have lost their system disks; "+
			"if it is gone for good, delete the keys below %s/", errEtcdInUse, m.Prefix())
	case !used && cluster != nil:
		return fmt.Errorf("this etcd does not hold the cluster's metadata: use --etcd %s", strings.Join(cluster.GetExternalEtcd(), ","))
	}
	return nil
}

// canRead reports whether the service can read a file, as far as owners and modes tell. A missing file is reported by
// whoever opens it.
func (s *Service) canRead(file string) bool {
	if s.Owner.UID == 0 {
		return true
	}
	for need := os.FileMode(0o4); file != filepath.Dir(file); file, need = filepath.Dir(file), 0o1 {
		info, err := os.Stat(file)
		if err != nil {
			continue
		}
		mode := info.Mode().Perm()
		stat := info.Sys().(*syscall.Stat_t)
		if int(stat.Uid) == s.Owner.UID {
			mode >>= 6
		} else if int(stat.Gid) == s.Owner.GID {
			mode >>= 3
		}
		if mode&need == 0 || file == "/home" || file == "/tmp" { // the unit hides these
			return false
		}
	}
	return true
}
