package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/internal/machine/systemd"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// run is one command.
type run struct {
	*Options
	service *Service
	host    disks.Host
	// current is the content of machine.yaml, and journal that of setup.json. Each is nil without its file.
	current *machine.Config
	journal *journal
	// isCopy is set in a reset of a machine that is a copy of another one.
	isCopy bool
	// keyFiles has the recovery key files that were read.
	keyFiles map[string]recoverykey.Key
}

// start reads the state of the machine. The caller holds the lock.
func start(ctx context.Context, o *Options) (r *run, err error) {
	r = &run{Options: o, host: disks.ThisHost()}
	if r.service, err = FindService(ctx); err != nil {
		return nil, err
	}
	if r.current, err = machine.Load(machine.DefaultFile); errors.Is(err, fs.ErrNotExist) {
		r.current, err = nil, nil
	} else if err == nil { // the machine is in use, so a reset that was interrupted is abandoned
		err = errors.Join(atomicfile.Remove(resetKeeping), atomicfile.Remove(resetErasing))
	}
	if err != nil {
		return nil, err
	}
	r.journal, err = readJournal()
	return r, err
}

// Run sets up this machine, continues an unfinished setup, or changes the addresses of a machine that is set up.
func Run(ctx context.Context, o *Options) error {
	unlock, err := Lock()
	if err != nil {
		return err
	}
	defer unlock()
	r, err := start(ctx, o)
	if err != nil {
		return err
	}
	switch err = r.dispatch(ctx); {
	case err == nil || ctx.Err() == nil:
		return err
	case r.journal != nil:
		return errors.New(`setup was interrupted: run the same command again to finish it, or undo it with "ashlar setup --reset"`)
	}
	return errors.New("setup was interrupted, and has left nothing unfinished: run the same command again")
}

func (r *run) dispatch(ctx context.Context) error {
	if err := r.pointToAdoption(); err != nil {
		return err
	}
	if r.current != nil {
		if err := r.current.CheckOriginal(ctx); err != nil {
			return err
		}
	}
	if interruptedReset() != "" {
		return errors.New(`a reset of this machine was interrupted: finish it with "ashlar setup --reset", then run this command again`)
	}
	switch j := r.journal; {
	case r.Recover != nil || j != nil && j.Recovery != nil:
		return r.recoverCluster(ctx)
	case j != nil && !j.Join && r.Token != nil:
		return errors.New(`this machine has begun to create a cluster of its own: undo that with "ashlar setup --reset", then run this command again`)
	case j != nil && r.current == nil && !r.canContinue(j):
		return fmt.Errorf(`the setup of this machine is unfinished: run "%s" again, or undo it with "ashlar setup --reset"`, j.Command)
	case r.current != nil && (r.Token == nil || r.isMember(ctx, r.current)):
		return r.revisit(ctx)
	}
	p, err := r.plan(ctx)
	if err != nil {
		return err
	}
	r.Note("All checks have passed. Setting up: %s", r.command())
	if err := r.apply(ctx, p); err != nil {
		return r.unfinished(err)
	}
	return r.unfinished(r.finish(ctx, p.cfg))
}

// canContinue reports whether the command has what an unfinished setup needs: the token to join a cluster, or a way to
// learn the disks of a new one.
func (r *run) canContinue(j *journal) bool {
	if j.Join {
		return r.Token != nil
	}
	return len(r.Disks) > 0 || r.Ask != nil
}

// unfinished adds the next step to an error that leaves the setup unfinished.
func (r *run) unfinished(err error) error {
	if err == nil || r.journal == nil || errors.Is(err, errRemoved) {
		return err
	}
	return fmt.Errorf(`%w; after that, run the same command again, or undo the setup with "ashlar setup --reset"`, err)
}

// step prints a line of progress, and runs f with the timeout.
func (r *run) step(ctx context.Context, progress string, f func(context.Context) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	r.Note("%s", progress)
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	return f(ctx)
}

// apply makes the changes up to machine.yaml. The certificate comes before the disks: it is the last step that the
// cluster can refuse, and formatting may outlast the token.
func (r *run) apply(ctx context.Context, p *plan) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	j := &journal{Join: r.Token != nil, Command: r.command(), Previous: r.previous(), Next: p.formerMachineAdvice()}
	if err := j.write(); err != nil {
		return fmt.Errorf("%w: make sure that the file system is writable and not full", err)
	}
	r.journal = j
	if j.Previous != nil && !p.member {
		err := r.step(ctx, "Stopping the service", func(ctx context.Context) error { return r.leave(ctx, j.Previous) })
		if err != nil {
			return err
		}
	}
	var err error
	if !j.Join {
		err = r.step(ctx, "Creating the cluster's keys", func(context.Context) error { return r.found(p.cfg) })
	} else if !p.member {
		err = r.step(ctx, "Joining the cluster", func(ctx context.Context) error { return r.join(ctx, p.cfg, p.returned.presented()) })
	}
	if err != nil {
		return err
	}
	p.member = j.Join
	if err := r.prepareDisks(ctx, p); err != nil {
		return err
	}
	return r.step(ctx, "Writing "+machine.DefaultFile, func(context.Context) error { return p.cfg.Save(machine.DefaultFile) })
}

// previous returns the configuration that a removed machine had, or nil. It is valid once plan has passed.
func (r *run) previous() *machine.Config {
	if r.current == nil && r.journal != nil {
		return r.journal.Previous
	}
	return r.current
}

// leave keeps a removed machine from resuming its former configuration when it has a new certificate.
func (r *run) leave(ctx context.Context, cfg *machine.Config) error {
	if err := r.service.Stop(ctx, cfg); err != nil {
		return err
	}
	return atomicfile.Remove(machine.DefaultFile)
}

// makeDirs creates the directories of the service. What root creates below them inherits their owner.
func (r *run) makeDirs(cfg *machine.Config) error {
	if err := atomicfile.MakeDir(cfg.Dir); err != nil {
		return err
	}
	if r.service.Systemd {
		if err := os.Chown(cfg.Dir, r.service.Owner.UID, r.service.Owner.GID); err != nil {
			return err
		}
	}
	if err := trust.Writable(cfg.IdentityDir); err != nil {
		return err
	}
	return atomicfile.SyncDir(cfg.Dir)
}

// found prepares the first machine of a cluster.
func (r *run) found(cfg *machine.Config) error {
	if err := r.makeDirs(cfg); err != nil {
		return err
	}
	if err := trust.CreateSealKey(cfg.IdentityDir); err != nil {
		return err
	}
	if !cfg.RunsEtcd() || identity(cfg).Machine().ID != "" { // a cluster that has lost its etcd must not get an empty one
		return nil
	}
	return cfg.FoundEtcd()
}

// join exchanges the token for the machine's certificate.
func (r *run) join(ctx context.Context, cfg *machine.Config, disks []*metav1.PresentedDisk) error {
	if err := r.makeDirs(cfg); err != nil {
		return err
	}
	request, err := trust.RequestFor(r.Token, cfg.IdentityDir, cfg.Name)
	if err != nil {
		return err
	}
	client, err := dialFrom(cfg.Address, r.metaservers(), trust.Invited(r.Token))
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // nothing to flush
	reply, err := client.Trust().Join(ctx, &metav1.JoinRequest{Machine: request.CertificateRequest, Secret: r.Token.Secret, Disks: disks})
	if code := status.Code(err); (code == codes.PermissionDenied || code == codes.AlreadyExists) && r.journal.Previous == nil {
		// Another machine has taken the token or the name since the check.
		if removeDirs(cfg.IdentityDir) == nil && atomicfile.Remove(setupFile) == nil {
			r.journal = nil
		}
	}
	if err != nil {
		return callError(err)
	}
	return request.Save(cfg.IdentityDir, reply)
}

// prepareDisks has no timeout, because formatting a large device can take long.
func (r *run) prepareDisks(ctx context.Context, p *plan) error {
	if err := r.prepareDiskKey(ctx, p); err != nil {
		return err
	}
	for _, d := range p.disks.Disks {
		if slices.Contains(p.erase, d.Dir) {
			d.Chunkserver = 0
		}
		r.Note("Preparing disk %d: %s", d.Number, d)
	}
	if err := p.disks.Apply(ctx, r.service.Owner.UID, r.service.Owner.GID); err != nil {
		return err
	}
	if err := eraseRemoved(p.erase, p.cluster, r.Note); err != nil {
		return err
	}
	var dirs []string
	for _, d := range p.cfg.Disks {
		dirs = append(dirs, d.Dir)
	}
	return systemd.SetDisks(ctx, dirs)
}

// identity returns the machine's identity, which has no certificate if its files are missing or damaged.
func identity(cfg *machine.Config) *trust.Identity { return cfg.OpenIdentity() }
