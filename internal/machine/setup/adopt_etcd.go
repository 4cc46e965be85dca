package setup

import (
	"context"
	"errors"
	"net"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/configs"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// UseBuiltinEtcd switches an adopted machine from the single member of "ashlar etcd" to the built-in etcd, which grows to three
// members. It is a step of its own, because it cannot be undone.
func UseBuiltinEtcd(ctx context.Context, o *Options) error {
	unlock, err := Lock()
	if err != nil {
		return err
	}
	defer unlock()
	r, err := start(ctx, o)
	if err != nil {
		return err
	}
	cfg := r.current
	outcome := Unchanged
	switch {
	case cfg == nil:
		return errors.New(`this machine is not set up: run "ashlar setup --adopt" first`)
	case !cfg.Has(trust.Metaserver):
		return errors.New("only a machine with the role metaserver can run the built-in etcd: leave this one as it is")
	case !cfg.RunsEtcd():
		if err := r.step(ctx, "Checking the cluster", func(ctx context.Context) error { return checkBuiltinEtcd(ctx, cfg) }); err != nil {
			return err
		}
		switchEtcd(cfg)
		if err := cfg.Save(machine.DefaultFile); err != nil {
			return err
		}
		outcome = SwitchedEtcd
	}
	if err := r.step(ctx, "Waiting for the daemons", func(ctx context.Context) error { return AwaitDaemons(ctx, cfg) }); err != nil {
		return err
	}
	result := r.newResult(cfg, outcome)
	result.Next = append(result.Next, "Run the same command on each other machine with the role metaserver.")
	return r.Print(result)
}

// checkBuiltinEtcd returns an error unless the machine can switch. A machine without the old member must find it converted,
// because its metaserver gives up its configured etcd.
func checkBuiltinEtcd(ctx context.Context, cfg *machine.Config) error {
	id := identity(cfg)
	if m := id.Machine(); !m.Has(trust.Metaserver) || id.State().GetAccess() != metav1.Access_ACCESS_CLOSED {
		return errors.New(`the members of the built-in etcd authenticate with certificates: close the cluster first (see "Close a cluster" in docs/reference/manual-setup.md)`)
	}
	if cfg.StandaloneEtcd {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, settleMax)
	defer cancel()
	return await(ctx, func() error {
		if len(trust.EtcdAddresses(id.Addresses())) == 0 {
			return errors.New(`no machine runs the built-in etcd: run this command first on the machine that had "ashlar etcd". An external etcd cannot be converted`)
		}
		return nil
	})
}

// switchEtcd changes a configuration to the built-in etcd. The old member keeps its directory, and its address if other
// machines can reach that.
func switchEtcd(cfg *machine.Config) {
	keys := cfg.Overrides["etcd"]
	if cfg.StandaloneEtcd {
		listen, _ := keys["listen"].(string)
		host, port, _ := net.SplitHostPort(listen)
		switch {
		case listen == "" || network.IsLoopback(host):
			delete(keys, "listen")
		case configs.Wildcard(listen):
			keys["advertise"] = net.JoinHostPort(cfg.Address, port)
		}
	}
	cfg.Etcd = nil
	cfg.StandaloneEtcd = false
	cfg.Open = false
}
