package setup

import (
	"context"
	"errors"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// decisionAlarms are those by which a restore asks for a decision about a volume or a host.
var decisionAlarms = []string{
	alarm.VolumeTruncated.ID, alarm.ImportUnknown.ID, alarm.VolumeDoubted.ID, alarm.VolumeGone.ID, alarm.DeletionUnknown.ID, alarm.HostsSuspended.ID,
}

// finishRecovery ends the recovery on a machine that has its certificate.
func (r *run) finishRecovery(ctx context.Context, cfg *machine.Config) error {
	rec := r.journal.Recovery
	if err := atomicfile.Remove(metaserver.RecoveryMark(cfg.IdentityDir, rec.Cluster)); err != nil {
		return err
	}
	client, err := dialCluster(cfg)
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // nothing to flush
	var state *clusterState
	err = r.step(ctx, "Waiting for the daemons", func(ctx context.Context) (err error) {
		if err := r.service.Start(ctx, cfg); err != nil {
			return err
		}
		state, err = awaitRecovered(ctx, client.Admin(), cfg, len(rec.Others) == 0)
		return r.withLog(err)
	})
	if err != nil {
		return err
	}
	result := r.newResult(cfg, Recovered)
	result.MetadataTime = rec.Time
	result.KeyReplaced = rec.KeyLost
	result.Next = slices.Concat(result.Next, rec.Next, claimLines(ctx, client.Admin()), state.decisions())
	if len(rec.Others) == 0 {
		result.Redundancy = state.redundancy(cfg)
	}
	err = r.step(ctx, "Creating the join commands and the recovery key file", func(ctx context.Context) error {
		if err := r.handOverKey(ctx, client.Trust()); err != nil {
			return err
		}
		return addCredentials(ctx, client, cfg, rec, result)
	})
	if err != nil {
		return err
	}
	if err := r.Print(result); err != nil {
		return err
	}
	return atomicfile.Remove(setupFile)
}

// awaitRecovered waits until the cluster uses the machine's disks. The only machine also gives the cluster time to compare
// the volumes with the disks.
func awaitRecovered(ctx context.Context, admin metav1.AdminClient, cfg *machine.Config, alone bool) (state *clusterState, err error) {
	if err := AwaitDaemons(ctx, cfg); err != nil {
		return nil, err
	}
	if alone {
		comparing, cancel := context.WithTimeout(ctx, growthWait)
		defer cancel()
		_ = await(comparing, func() error { return reconciled(comparing, admin) }) // otherwise the status says why, such as a missing disk
	}
	err = await(ctx, func() (err error) {
		state, err = readCluster(ctx, admin)
		if err != nil {
			return err
		}
		return state.uses(cfg, false)
	})
	return state, err
}

// reconciled returns nil if all volumes have been compared with their copysets.
func reconciled(ctx context.Context, admin metav1.AdminClient) error {
	reply, err := admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
	if err == nil && slices.ContainsFunc(reply.GetVolumes(), (*metav1.Volume).GetReconciling) {
		return errors.New("the volumes are being compared with the data on the disks")
	}
	return err
}

// decisions returns what the restore leaves to the administrator.
func (c *clusterState) decisions() (lines []string) {
	for _, a := range c.status.GetAlarms() {
		if slices.Contains(decisionAlarms, a.GetId()) {
			lines = append(lines, a.GetText()+" "+a.GetRemedy())
		}
	}
	return append(lines, `When all machines are back, run "ashlar status". It lists anything that is left to do.`)
}

// addCredentials adds the join commands, the recovery key file and, if the old one is lost, the admin's password to a result.
func addCredentials(ctx context.Context, client *metaclient.Client, cfg *machine.Config, rec *recovery, result *Result) (err error) {
	if rec.KeyLost {
		if result.Password, err = createAdmin(ctx, client.Trust()); err != nil {
			return callError(err)
		}
	}
	for _, m := range rec.Others {
		reply, err := client.Trust().InviteMachine(ctx, &metav1.InviteMachineRequest{Roles: m.Roles})
		if err != nil {
			return callError(err)
		}
		line := commandLine{JoinCommand(reply.GetInvitation())}
		line.add("name", m.Name)
		if slices.Contains(m.Roles, string(trust.Metaserver)) {
			line = append(line, etcdOf(cfg).flags()...)
		}
		result.Invitations = append(result.Invitations, Invitation{Token: reply.GetInvitation(), Command: line.String(), ExpiresUnixMs: reply.GetExpiresUnixMs()})
	}
	return writeRecoveryKey(ctx, client.Trust(), result)
}
