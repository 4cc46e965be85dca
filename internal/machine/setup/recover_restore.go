package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/etcdwire"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/etcdmember"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// pieceBytes is the size of the pieces in which the metadata is sent.
const pieceBytes = 256 << 10

// checkRecoveryEtcd checks an external etcd. If that still has the cluster's metadata, the recovery uses it.
func (r *run) checkRecoveryEtcd(ctx context.Context, p *recoveryPlan) error {
	if err := r.checkEtcd(ctx, &p.plan); !errors.Is(err, errEtcdInUse) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*dialMax)
	defer cancel()
	m := etcdOf(p.cfg).config()
	cluster, served, err := m.StoredCluster(ctx)
	switch {
	case err != nil:
		return fmt.Errorf("cannot read etcd (%s): check --etcd and the flags for its TLS files and user", reason(err))
	case cluster == p.Cluster && served && r.journal == nil:
		return errors.New(`a metaserver of the cluster is using this etcd, so the cluster needs no recovery: run "ashlar machine token" on its machine, ` +
			`and then "ashlar setup --join TOKEN" here`)
	case cluster == p.Cluster:
		p.Time = time.Time{}
	case cluster != [16]byte{} && r.journal == nil: // an earlier attempt may have left an empty cluster
		return fmt.Errorf("this etcd holds the metadata of cluster %x, but the disks are of cluster %x: correct --etcd, or leave it out to use the built-in one",
			cluster, p.Cluster)
	}
	return nil
}

// restore loads the copy into etcd, and waits for the machine's certificate.
func (r *run) restore(ctx context.Context, p *recoveryPlan) error {
	cfg := p.cfg
	if cfg.RunsEtcd() {
		if err := r.withLog(await(ctx, func() error { return startEmptyEtcd(ctx, cfg) })); err != nil {
			return err
		}
	}
	if err := r.withLog(awaitMetaserver(ctx, cfg)); err != nil {
		return err
	}
	// Another machine may have begun a recovery at the same time. Now that this one listens, one of them sees the other.
	if err := r.checkClusterGone(ctx, p.source.BackupInfo); err != nil {
		return err
	}
	client, err := metaclient.Dial([]string{cfg.MetaAddress()}, metaclient.Options{})
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // nothing to flush
	stored := p.Time.IsZero()
	return r.withLog(await(ctx, func() error {
		if identity(cfg).Machine().ID != "" {
			return nil
		}
		if !stored {
			if err := sendCopy(ctx, client.Admin(), p.source.content); err != nil {
				return fmt.Errorf("the metaserver has not accepted the metadata: %s", status.Convert(err).Message())
			}
			stored = true
		}
		return errors.New("the metaserver has not signed this machine's certificate")
	}))
}

// startEmptyEtcd creates the first member as a recovery without any member does. Unlike the etcd of a new cluster, it
// replaces old members that return.
func startEmptyEtcd(ctx context.Context, cfg *machine.Config) error {
	state, err := etcdmember.Recover(ctx, cfg.EtcdDir(), nil)
	if err != nil || state.GetPhase() == etcdwire.Member {
		return err
	}
	_, err = etcdmember.Recover(ctx, cfg.EtcdDir(), &metav1.EtcdRecovery{Apply: true, Empty: true})
	return err
}

// sendCopy restores a metadata backup. The metaserver refuses it while etcd holds a cluster that is in use.
func sendCopy(ctx context.Context, admin metav1.AdminClient, content []byte) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := admin.Restore(ctx)
	if err != nil {
		return err
	}
	for piece := range slices.Chunk(content, pieceBytes) {
		if stream.Send(&metav1.RestoreRequest{Data: piece}) != nil {
			break // Recv returns the reason
		}
	}
	err = stream.CloseSend()
	for err == nil {
		_, err = stream.Recv()
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}
