package cli

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/outage"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/etcdmember"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// This file collects the lossFacts for "ashlar recover". It changes nothing.

// electionMax is how long the metaservers get to elect one of them, or to say why they cannot.
const electionMax = 30 * time.Second

// isOwnIdentity reports whether an identity directory is that of this machine.
func isOwnIdentity(dir string) bool {
	if dir == trust.DefaultDir {
		return true
	}
	cfg, err := machine.Load(machine.DefaultFile)
	return err == nil && cfg.IdentityDir == dir
}

// surveyMachine returns the state of this machine. It ignores the machine if the command has another one's identity.
func (r *recoverRun) surveyMachine(ctx context.Context) (local setup.Local, ours bool, err error) {
	dir := r.inv.command.Flag("identity-dir").Value.String()
	if !isOwnIdentity(dir) {
		return local, false, nil
	}
	local, err = setup.Survey(ctx, r.options.Disks)
	if errors.Is(err, fs.ErrPermission) { // a user with a context can still ask the cluster
		return setup.Local{}, false, nil
	}
	return local, true, err
}

// surveyCluster asks the metaservers. cfg is this machine's configuration, or nil.
func (r *recoverRun) surveyCluster(ctx context.Context, cfg *machine.Config) (f *lossFacts, err error) {
	inv := r.inv
	if cfg != nil && (inv.Console || !slices.Contains(inv.Meta, cfg.MetaAddress())) { // the command may be about another cluster
		cfg = nil
	}
	if cfg != nil && inv.Identity.Machine().ID == "" { // nobody can check a user's token without etcd
		if id := cfg.OpenIdentity(); id.Machine().ID != "" {
			if err := inv.Connect(inv.Meta, id); err != nil {
				return nil, err
			}
		}
	}
	f = &lossFacts{Named: r.recovery.MetadataFile != ""}
	if f.Named {
		if f.Backup, err = setup.ReadBackup(cfg, r.recovery.MetadataFile); err != nil {
			return nil, err
		}
	}
	var states []metaclient.State
	if f.Status, states, err = r.askMetaservers(ctx); err != nil {
		return nil, err
	}
	var copies []string
	for _, s := range states {
		f.Blocker = cmp.Or(f.Blocker, s.Standby.GetWhy())
		f.MetadataLost = f.MetadataLost || s.Standby.GetMetadataLost()
		if path := s.Standby.GetMetadataCopy(); path != "" {
			copies = append(copies, path)
		}
	}
	if f.Status == nil && !f.MetadataLost {
		f.Outage, _ = outage.Find(ctx, inv.Client, machineIdentity(inv.command))
	}
	if f.Outage != nil && cfg != nil && cfg.RunsEtcd() {
		f.Etcd = r.askEtcd(ctx)
	}
	if !f.Named && len(f.Status.GetChunkservers()) == 0 {
		f.Backup = setup.NewestBackup(cfg, copies)
	}
	return f, asCallError(ctx.Err())
}

// askMetaservers returns the status of the cluster. If no metaserver is active, it returns their states, once those say why or
// electionMax has passed.
func (r *recoverRun) askMetaservers(ctx context.Context) (reply *metav1.ClusterStatusReply, states []metaclient.State, err error) {
	inv := r.inv
	explains := func(s metaclient.State) bool { return s.Standby.GetMetadataLost() || s.Standby.GetIncident() != nil }
	began := time.Now()
	err = wait.Until(ctx, outagePoll, func() (bool, error) {
		late := time.Since(began) > min(electionMax, inv.Timeout)
		none := false
		if !inv.Console {
			states, none = outage.Survey(ctx, inv.Client)
		}
		if none {
			return late || slices.ContainsFunc(states, explains), nil
		}
		asking, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		reply, err = inv.Admin.ClusterStatus(asking, &metav1.ClusterStatusRequest{})
		if status.Code(err) == codes.DeadlineExceeded && !late { // the active one may just have noticed the loss
			return false, nil
		}
		return true, err
	})
	return reply, states, asCallError(err)
}

// askEtcd asks this machine's etcd daemon whether it would carry out a recovery.
func (r *recoverRun) askEtcd(ctx context.Context) *etcdFacts {
	name, dir, err := localEtcd()
	var state *metav1.EtcdState
	if err == nil {
		state, err = r.inv.requestRecovery(ctx, dir, nil)
	}
	e := &etcdFacts{Machine: name, HasData: etcdmember.CanContinue(state)}
	if err == nil {
		_, err = r.inv.requestRecovery(ctx, dir, &metav1.EtcdRecovery{Empty: !e.HasData})
	}
	if err != nil {
		e.Refusal = err.Error()
	}
	for _, m := range etcdmember.OtherMembers(state) {
		e.Others = append(e.Others, cmp.Or(m.GetMachine(), m.GetAddress(), m.GetName()))
	}
	slices.Sort(e.Others)
	return e
}
