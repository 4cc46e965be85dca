package setup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/systemd"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// A reset commits by renaming machine.yaml. The new name says what becomes of the disks, so that an interrupted reset can
// continue without the cluster. Until then the machine can run, and the checks are repeated.
const (
	resetKeeping = machine.DefaultFile + ".reset"
	resetErasing = machine.DefaultFile + ".reset-with-disks"
)

// interruptedReset returns the file of an unfinished reset, or "".
func interruptedReset() string {
	if _, err := os.Stat(machine.DefaultFile); err == nil {
		return ""
	}
	for _, file := range []string{resetKeeping, resetErasing} {
		if _, err := os.Stat(file); err == nil {
			return file
		}
	}
	return ""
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
	file, cfg := interruptedReset(), cmp.Or(r.previous(), machine.Default())
	switch {
	case file != "":
		cfg, err = machine.Load(file)
	case r.current == nil && r.journal == nil:
		return r.Print(&Result{Outcome: Unchanged})
	default:
		file, err = r.beginReset(ctx, cfg)
	}
	if err == nil {
		err = r.reset(ctx, cfg, file)
	}
	if err != nil && ctx.Err() != nil {
		return errors.New("the reset was interrupted: run the same command again")
	}
	return err
}

// beginReset checks the reset, stops the service, and returns the new name of machine.yaml.
func (r *run) beginReset(ctx context.Context, cfg *machine.Config) (file string, err error) {
	erase, err := r.checkReset(ctx, cfg)
	if err != nil {
		return "", err
	}
	if file = resetKeeping; erase {
		file = resetErasing
	}
	err = r.step(ctx, "Stopping the service", func(ctx context.Context) error { return r.service.Stop(ctx, cfg) })
	if err != nil || r.current == nil {
		return file, err
	}
	if err := os.Rename(machine.DefaultFile, file); err != nil {
		return "", err
	}
	return file, syncDir(filepath.Dir(file))
}

// checkReset returns an error if a reset could lose data. erase means that an empty cluster ends with this machine.
func (r *run) checkReset(ctx context.Context, cfg *machine.Config) (erase bool, err error) {
	id := identity(cfg)
	used := slices.ContainsFunc(cfg.Disks, func(d machine.Disk) bool {
		held, err := chunkserver.ReadDir(d.Dir)
		return err != nil || held.ID != 0
	})
	if id.Machine().ID == "" && r.journal != nil && (r.journal.Join || !used) {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	remove := fmt.Errorf(`this machine is part of a cluster with other machines: run "ashlar machine remove %s" on one of those first`, id.Machine().Name)
	metaservers := trust.MetaserverAddresses(id.Addresses())
	switch {
	case id.Machine().ID == "":
		return false, fmt.Errorf("this machine has no certificate, so it cannot check that its cluster holds no data: "+
			"to discard it anyway, stop the service, and remove %s and the contents of %s", machine.DefaultFile, cfg.Dir)
	case askMembership(ctx, cfg, metaservers) == removed:
		return false, nil
	case !cfg.Has(trust.Metaserver) || r.current == nil:
		return false, remove
	case !running(cfg):
		return false, fmt.Errorf(`the service must run to show that no data would be lost: start it with "%s"`, r.service.StartCommand())
	}
	client, err := dialCluster(cfg)
	if err != nil {
		return false, err
	}
	defer client.Close() //nolint:errcheck // nothing to flush
	machines, err := client.Trust().ListMachines(ctx, &metav1.ListMachinesRequest{})
	if err != nil {
		return false, fmt.Errorf("cannot check that no data would be lost: %w", callError(err))
	}
	s, err := client.Admin().ClusterStatus(ctx, &metav1.ClusterStatusRequest{})
	switch {
	case err != nil:
		return false, fmt.Errorf("cannot check that no data would be lost: %w", callError(err))
	case len(machines.GetMachines()) > 1 || len(s.GetChunkservers()) > len(cfg.Disks):
		return false, remove
	case s.GetVolumes()+s.GetDeletedVolumes() > 0:
		return false, fmt.Errorf("this machine is the only one of a cluster with volumes (%d, and %d in the trash), which a reset would destroy: "+
			`if they are not needed, run "ashlar volume delete NAME --now" for each, after "ashlar volume undelete NAME" for those in the trash`,
			s.GetVolumes(), s.GetDeletedVolumes())
	}
	return true, nil
}

// reset deletes what setup has created. The identity goes after the disks, because it tells whose data they hold.
func (r *run) reset(ctx context.Context, cfg *machine.Config, file string) error {
	stopping, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	if err := r.service.Stop(stopping, cfg); err != nil { // a service may have started just before machine.yaml was renamed
		return err
	}
	erase, cluster := file == resetErasing, identity(cfg).State().GetClusterId()
	r.Note("Deleting the machine's keys and metadata")
	result := &Result{Outcome: WasReset}
	for _, d := range cfg.Disks {
		switch held, err := chunkserver.ReadDir(d.Dir); {
		case err == nil && held.ID == 0:
		case err == nil && erase && bytes.Equal(held.Cluster[:], cluster):
			if err := chunkserver.EraseDir(d.Dir); err != nil {
				return err
			}
		default:
			result.Next = append(result.Next, d.Dir+" keeps its data. Empty it before you use it in another cluster.")
		}
	}
	if len(cfg.Etcd) > 0 && (erase || r.journal != nil && !r.journal.Join) {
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
	if err := removeFile(file); err != nil {
		return err
	}
	return r.Print(result)
}
