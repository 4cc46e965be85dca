package setup

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/systemd"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// resetJournal is a reset that has passed its checks. It counts only once machine.yaml is gone: until then the machine
// can run, and the checks are repeated.
type resetJournal struct {
	Config *machine.Config `json:"config"`
	// Cluster is the id of the empty cluster that ends with this machine, or nil if the disks keep their data.
	Cluster []byte `json:"cluster,omitempty"`
}

// Reset undoes the setup of a machine, if no data can be lost: the setup has not got as far as a certificate, the
// machine was removed from its cluster, or it is the only machine of a cluster without volumes.
func Reset(ctx context.Context, o *Options) error {
	unlock, err := Lock()
	if err != nil {
		return err
	}
	defer unlock()
	r, err := start(ctx, o)
	if err != nil {
		return err
	}
	j, err := readJournal[resetJournal](resetFile)
	switch {
	case err != nil:
		return err
	case j == nil && r.current == nil && r.journal == nil:
		return r.Print(&Result{Outcome: Unchanged})
	case j == nil || r.current != nil:
		j, err = r.checkReset(ctx)
	}
	if err == nil {
		err = r.reset(ctx, j)
	}
	if err != nil && ctx.Err() != nil {
		return errors.New("the reset was interrupted: run the same command again")
	}
	return err
}

func (r *run) checkReset(ctx context.Context) (*resetJournal, error) {
	cfg := r.previous()
	if cfg == nil {
		cfg = machine.Default()
	}
	id := identity(cfg)
	if id.Machine().ID == "" && r.journal != nil {
		return &resetJournal{Config: cfg}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	remove := fmt.Errorf(`this machine is part of a cluster with other machines: run "ashlar machine remove %s" on one of those first`, id.Machine().Name)
	metaservers := trust.MetaserverAddresses(id.Addresses())
	switch {
	case id.Machine().ID == "":
		return nil, fmt.Errorf("this machine has no certificate, so it cannot check that its cluster holds no data: "+
			"to discard it anyway, stop the service, and remove %s and the contents of %s", machine.DefaultFile, cfg.Dir)
	case askMembership(ctx, cfg, metaservers) == removed:
		return &resetJournal{Config: cfg}, nil
	case !cfg.Has(trust.Metaserver) || r.current == nil:
		return nil, remove
	case !running(cfg):
		return nil, fmt.Errorf(`the service must run to show that no data would be lost: start it with "%s"`, r.service.StartCommand())
	}
	client, err := dialCluster(cfg)
	if err != nil {
		return nil, err
	}
	defer client.Close() //nolint:errcheck // nothing to flush
	machines, err := client.Trust().ListMachines(ctx, &metav1.ListMachinesRequest{})
	if err != nil {
		return nil, fmt.Errorf("cannot check that no data would be lost: %w", callError(err))
	}
	s, err := client.Admin().ClusterStatus(ctx, &metav1.ClusterStatusRequest{})
	switch {
	case err != nil:
		return nil, fmt.Errorf("cannot check that no data would be lost: %w", callError(err))
	case len(machines.GetMachines()) > 1 || len(s.GetChunkservers()) > len(cfg.Disks):
		return nil, remove
	case s.GetVolumes()+s.GetDeletedVolumes() > 0:
		return nil, fmt.Errorf("this machine is the only one of a cluster with volumes (%d, and %d in the trash), which a reset would destroy: "+
			`if they are not needed, run "ashlar volume delete NAME --now" for each, after "ashlar volume undelete NAME" for those in the trash`,
			s.GetVolumes(), s.GetDeletedVolumes())
	}
	return &resetJournal{Config: cfg, Cluster: id.State().GetClusterId()}, nil
}

func (r *run) reset(ctx context.Context, j *resetJournal) error {
	cfg := j.Config
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := writeJournal(resetFile, j); err != nil {
		return err
	}
	if err := r.step(ctx, "Stopping the service", func(ctx context.Context) error { return r.leave(ctx, cfg) }); err != nil {
		return err
	}
	r.Note("Deleting the machine's keys and metadata")
	result := &Result{Outcome: WasReset}
	for _, d := range cfg.Disks {
		switch held, err := chunkserver.ReadDir(d.Dir); {
		case err == nil && held.ID == 0:
		case err == nil && string(held.Cluster[:]) == string(j.Cluster):
			if err := chunkserver.EraseDir(d.Dir); err != nil {
				return err
			}
		default:
			result.Next = append(result.Next, d.Dir+" keeps its data. Empty it before you use it in another cluster.")
		}
	}
	if len(cfg.Etcd) > 0 && (j.Cluster != nil || r.journal != nil && !r.journal.Join) {
		result.Next = append(result.Next, "The external etcd still has the cluster's keys. Delete them:",
			"  etcdctl del --prefix "+new(metaserver.Default()).Prefix()+"/")
	}
	err := removeDirs(cfg.EtcdDir(), filepath.Join(cfg.Dir, "metaserver"), cfg.ConsoleDir(), filepath.Join(cfg.Dir, "run"), cfg.IdentityDir)
	if err != nil {
		return err
	}
	if r.service.Systemd {
		if _, err := systemctl(ctx, "disable", systemd.Unit); err != nil {
			return err
		}
	}
	if err := removeFile(setupFile); err != nil {
		return err
	}
	if err := removeFile(resetFile); err != nil {
		return err
	}
	return r.Print(result)
}
