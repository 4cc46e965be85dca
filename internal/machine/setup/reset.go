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
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/internal/machine/systemd"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// A reset commits by renaming machine.yaml. The new name says what becomes of the disks, so that an interrupted reset can
// continue without the cluster. Until then the machine can run, and the checks are repeated. The checks are also void if
// the service runs afterwards, with a restored machine.yaml.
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
// machine was removed from its cluster, is a copy of another one, or is the only machine of a cluster without volumes.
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
	file := interruptedReset()
	cfg := cmp.Or(r.previous(), machine.Default())
	r.isCopy = cfg.CheckOriginal(ctx) != nil
	switch {
	case file != "":
		if cfg, err = machine.Load(file); err == nil && cfg.HasRun() {
			err = fmt.Errorf(`the service has run since the reset was interrupted, so the machine may hold data again: `+
				`run "mv %s %s", and then the same command again`, file, machine.DefaultFile)
		}
	case r.current == nil && r.journal == nil:
		return r.Print(&Result{Outcome: Unchanged})
	case r.previous() == nil && hasOtherDaemons(cfg):
		return r.abandon(cfg)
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

// hasOtherDaemons reports whether daemons run, or have run, on a machine whose setup has not started any.
func hasOtherDaemons(cfg *machine.Config) bool {
	found, _ := runningDaemons() // those that cannot be read usually have data too
	return len(found) > 0 || hasDaemonData(cfg)
}

// abandon ends an unfinished setup, and keeps the keys and the data, which other daemons use.
func (r *run) abandon(cfg *machine.Config) error {
	if !hasEtcdData(cfg) { // the permission to create a cluster must not stay
		if err := removeDirs(cfg.EtcdDir()); err != nil {
			return err
		}
	}
	if err := atomicfile.Remove(setupFile); err != nil {
		return err
	}
	return r.Print(&Result{Outcome: WasReset, Next: []string{
		cfg.Dir + " is kept, because daemons that this setup did not start have used it. To keep those daemons, start them, and run:",
		"  ashlar setup --adopt",
	}})
}

// beginReset checks the reset, stops the service, and returns the new name of machine.yaml.
func (r *run) beginReset(ctx context.Context, cfg *machine.Config) (file string, err error) {
	erase := false
	if identity(cfg).Machine().ID != "" || !r.isUncertifiedAttempt(cfg) { // the next recovery needs the disks and the key
		if erase, err = r.checkReset(ctx, cfg); err != nil {
			return "", err
		}
		if err := atomicfile.Remove(recoveryKeyFile(identity(cfg).State().GetClusterId())); err != nil {
			return "", err
		}
	}
	file = resetKeeping
	if erase {
		file = resetErasing
	}
	err = r.step(ctx, "Stopping the service", func(ctx context.Context) error { return r.service.Stop(ctx, cfg) })
	if err != nil || r.current == nil {
		return file, err
	}
	if err := cfg.ForgetRun(); err != nil {
		return "", err
	}
	if err := os.Rename(machine.DefaultFile, file); err != nil {
		return "", err
	}
	return file, atomicfile.SyncDir(filepath.Dir(file))
}

// checkReset returns an error if a reset could lose data. erase means that an empty cluster ends with this machine.
func (r *run) checkReset(ctx context.Context, cfg *machine.Config) (erase bool, err error) {
	if r.isCopy {
		return false, nil
	}
	id := identity(cfg)
	used := slices.ContainsFunc(cfg.Disks, func(d machine.Disk) bool {
		s := disks.Inspect(d.Dir)
		return s.Missing || s.Err != nil || s.Owner.ID != 0
	})
	// The journal alone proves nothing: a machine works with it, and may lose its certificate much later. A machine that
	// joins gets its certificate before machine.yaml.
	if id.Machine().ID == "" && r.journal != nil {
		neverFounded := !r.journal.Join && !used && len(id.State().GetClusterId()) == 0
		if r.current == nil || neverFounded {
			return false, nil
		}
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
	case r.current != nil && cfg.LacksAddress():
		return false, fmt.Errorf("this machine is set up as %s, but does not have the address %s, and %[1]s does not respond there: "+
			`if this is a copy, start the original, and run this command again; if it has moved, first run "ashlar setup --address NEW"`,
			cfg.Name, cfg.Address)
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
	}
	return true, checkEmpty(s)
}

// checkEmpty returns an error if a cluster holds data.
func checkEmpty(s *metav1.ClusterStatusReply) error {
	unlisted := []string{alarm.Strays.ID, alarm.VolumeUnrecorded.ID}
	switch {
	case s.GetVolumes()+s.GetDeletedVolumes() > 0:
		return fmt.Errorf("this machine is the only one of a cluster with volumes (%d, and %d in the trash), which a reset would destroy: "+
			`if they are not needed, run "ashlar volume delete NAME --now" for each, after "ashlar volume undelete NAME" for those in the trash`,
			s.GetVolumes(), s.GetDeletedVolumes())
	case slices.ContainsFunc(s.GetAlarms(), func(a *metav1.Alarm) bool { return slices.Contains(unlisted, a.GetId()) }):
		return errors.New(`the disks hold data that the cluster's metadata does not list, which a reset would destroy: see "ashlar status"`)
	}
	return nil
}

// reset deletes what setup has created. The identity goes after the disks, because it tells whose data they hold.
func (r *run) reset(ctx context.Context, cfg *machine.Config, file string) error {
	stopping, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	if err := r.service.Stop(stopping, cfg); err != nil { // a service may have started just before machine.yaml was renamed
		return err
	}
	erase := file == resetErasing
	cluster := identity(cfg).State().GetClusterId()
	own := func(o chunkserver.DirOwner) bool { return bytes.Equal(o.Cluster[:], cluster) }
	r.Note("Deleting the machine's keys and metadata")
	result := &Result{Outcome: WasReset}
	if r.isCopy {
		result.Next = []string{copyJoinAdvice(cfg)}
	}
	for _, d := range cfg.Disks {
		switch held, err := chunkserver.ReadDir(d.Dir); {
		case err == nil && held.ID == 0:
		case err == nil && erase && own(held):
			if err := disks.Erase(d.Dir, own); err != nil {
				return err
			}
		case r.isCopy && err != nil: // the copy lacks this disk
		case r.isCopy && !r.host.IsEncrypted(d.Dir):
			result.Next = append(result.Next, copiedDiskAdvice(cfg, d.Dir)...)
		case !r.host.IsEncrypted(d.Dir):
			result.Next = append(result.Next, d.Dir+" keeps its data. Empty it before you use it in another cluster.")
		}
	}
	kept, err := r.host.ForgetKeys(ctx)
	if err != nil {
		return err
	}
	for _, device := range kept {
		result.Next = append(result.Next, "The encrypted disk "+device+" keeps its data, and is closed. Only its cluster, or the recovery key file, opens it.")
	}
	if len(cfg.Etcd) > 0 && !r.isCopy && (erase || r.journal != nil && !r.journal.Join) {
		result.Next = append(result.Next, "The external etcd still has the cluster's keys. Delete them:",
			"  etcdctl del --prefix "+new(metaserver.Default()).Prefix()+"/")
	}
	dirs := []string{cfg.EtcdDir(), filepath.Join(cfg.Dir, "metaserver"), cfg.ConsoleDir(), filepath.Join(cfg.Dir, "run")}
	if filepath.Clean(cfg.IdentityDir) == trust.DefaultDir {
		dirs = append(dirs, cfg.IdentityDir)
	} else { // the administrator has chosen it, so it may hold anything, even a disk
		result.Next = append(result.Next, "The identity-dir "+cfg.IdentityDir+" is kept. Delete the machine's keys in it.")
	}
	if err := removeDirs(dirs...); err != nil {
		return err
	}
	if r.service.Systemd {
		if _, err := systemd.Systemctl(ctx, "disable", systemd.Unit); err != nil {
			return err
		}
	}
	if err := atomicfile.Remove(setupFile); err != nil {
		return err
	}
	if err := atomicfile.Remove(file); err != nil {
		return err
	}
	return r.Print(result)
}
