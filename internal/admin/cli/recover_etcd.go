package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/etcdmember"
)

// localEtcd returns the name of this machine, and the directory of its built-in etcd.
func localEtcd() (name, dir string, err error) {
	const where = "run this command as root on a machine with the role metaserver"
	cfg, err := machine.Load(machine.DefaultFile)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", "", fmt.Errorf("%s does not exist: %s", machine.DefaultFile, where)
	case err != nil:
		return "", "", err
	case len(cfg.Etcd) > 0:
		return "", "", errors.New("this machine does not use the built-in etcd: recover your etcd with its own tools (docs/disaster-recovery.md)")
	case !cfg.RunsEtcd():
		return "", "", errors.New("this machine runs no etcd: " + where)
	}
	etcd, err := cfg.EffectiveEtcd()
	return cfg.Name, etcd.Dir, err
}

// requestRecovery sends a request, which may be nil, to the etcd daemon of this machine.
func (inv *invocation) requestRecovery(ctx context.Context, dir string, r *metav1.EtcdRecovery) (*metav1.EtcdState, error) {
	ctx, cancel := context.WithTimeout(ctx, inv.Timeout)
	defer cancel()
	return etcdmember.Recover(ctx, dir, r)
}

// forceEtcd makes this machine's member the only one of a new etcd, and waits until the metaserver has noticed. The daemon
// repeats its checks first.
func (inv *invocation) forceEtcd(ctx context.Context, dir string, empty bool) error {
	if _, err := inv.requestRecovery(ctx, dir, &metav1.EtcdRecovery{Apply: true, Empty: empty}); err != nil {
		return err
	}
	if err := awaitEtcdLeader(ctx, dir, inv.Timeout); err != nil {
		return err
	}
	inv.Err.Stop() // the metaserver's reasons are out of date
	inv.Err.Note("Waiting up to %v for the metaserver, which first waits for the lost machines.", inv.Timeout)
	starting, cancel := context.WithTimeout(ctx, inv.Timeout)
	defer cancel()
	if err := awaitRecovered(starting, empty); err != nil {
		inv.Err.Note("Etcd is running, but the metaserver is not ready yet: %s", status.Convert(err).Message())
	}
	return nil
}

// awaitEtcdLeader waits until the local member leads.
func awaitEtcdLeader(ctx context.Context, dir string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := wait.Until(ctx, 200*time.Millisecond, func() (bool, error) {
		state, _ := etcdmember.Recover(ctx, dir, nil) // it fails until the member has started
		return etcdwire.Leads(state), nil
	})
	if err != nil {
		return errors.New("the new etcd was created, but has not started: read the log of etcd on this machine")
	}
	return nil
}
