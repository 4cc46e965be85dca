package setup

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// AddDisks adds the disks at request.Paths to this machine, and waits until their chunkservers serve. It fills in what
// request says about the machine, and prints its progress with note. It returns the machine's new configuration.
// request.Erase also allows deleting the data of chunkservers that the cluster has removed.
//
// After an interruption, the same request finishes the work.
func AddDisks(ctx context.Context, cluster Cluster, request disks.Request, note func(format string, args ...any)) (*machine.Config, *disks.Plan, error) {
	unlock, err := Lock()
	if err != nil {
		return nil, nil, err
	}
	defer unlock()
	return addDisks(ctx, cluster, request, note)
}

// addDisks is AddDisks for a caller that holds the lock.
func addDisks(ctx context.Context, cluster Cluster, request disks.Request, note func(format string, args ...any)) (*machine.Config, *disks.Plan, error) {
	a := &diskAddition{cluster: cluster, note: note}
	if err := a.check(ctx, request); err != nil {
		return nil, nil, err
	}
	if err := a.findRemoved(request.Erase); err != nil {
		return nil, nil, err
	}
	if err := a.apply(ctx); err != nil {
		return nil, nil, err
	}
	return a.cfg, a.plan, nil
}

// diskAddition is the state of AddDisks.
type diskAddition struct {
	cluster Cluster
	note    func(format string, args ...any)
	cfg     *machine.Config
	service *Service
	plan    *disks.Plan
	// status is nil if the caller may not ask for it. Adding a disk needs only the machine's own certificate.
	status *metav1.ClusterStatusReply
	// erase has the directories of the chunkservers that membership lists as removed.
	erase []string
	// membership is nil, with the reason in membershipErr, if the cluster has not responded.
	membership    *metav1.CheckJoinReply
	membershipErr error
}

// check changes nothing.
func (a *diskAddition) check(ctx context.Context, request disks.Request) (err error) {
	a.cfg, err = loadSetUpMachine(ctx)
	if err != nil {
		return err
	}
	if !a.cfg.Has(trust.Chunkserver) {
		return errors.New("this machine lacks the role chunkserver: add the disk to another machine. Or remove this one (ashlar machine remove), " +
			"and join it again with the disk and a new token (ashlar machine token)")
	}
	a.service, err = FindService(ctx)
	if err != nil {
		return err
	}
	switch state, err := machine.Status(a.cfg); {
	case err != nil:
		return err
	case !state.Running:
		return fmt.Errorf("the service is not running: start it first (%s)", a.service.StartCommand())
	case state.Removed:
		return state.Ready()
	}
	a.status, err = a.cluster.Status(ctx, a.cfg, min(a.cluster.Timeout, metaclient.AdminTimeout))
	if err != nil && !LacksRights(err) {
		return err
	}
	request.Existing = a.cfg.Disks
	request.Systemd = a.service.Systemd
	request.Cluster = ownClusterID(a.cfg)
	if request.Cluster == nil {
		request.Cluster, _ = hex.DecodeString(a.status.GetClusterId()) // empty if unknown
	}
	if err := a.planDisks(ctx, request); err != nil {
		return err
	}
	next := *a.cfg
	for i := range a.plan.Disks {
		d := &a.plan.Disks[i]
		switch c := findChunkserver(a.status, d.Chunkserver); {
		case d.Known || c == nil:
		case !IsDown(c) && c.GetDiskError() == "":
			return fmt.Errorf("%s holds the data of chunkserver %d, which is running at %s: stop that one first or, if this disk is a copy, %s",
				d.Path, c.GetId(), c.GetAddress(), d.HowToErase())
		case d.Pool == "" && c.GetPool() != "default":
			d.Pool = c.GetPool()
		}
	}
	next.Disks = a.plan.Config()
	if err := next.Validate(); err != nil {
		return err
	}
	var ports []machine.Port
	for _, d := range next.Disks[len(a.cfg.Disks):] {
		ports = append(ports, diskPorts(&next, d)...)
	}
	return CheckPorts(ctx, ports)
}

// callAsMachine makes a call that needs only the machine's certificate.
func callAsMachine(ctx context.Context, cfg *machine.Config, timeout time.Duration, f func(context.Context, metav1.TrustClient) error) error {
	client, err := dialCluster(cfg)
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // nothing to flush
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return f(ctx, client.Trust())
}

// planDisks asks the cluster whether it encrypts its disks, and checks the request.
func (a *diskAddition) planDisks(ctx context.Context, request disks.Request) (err error) {
	a.membershipErr = callAsMachine(ctx, a.cfg, membershipWait, func(ctx context.Context, cluster metav1.TrustClient) (err error) {
		a.membership, err = cluster.CheckJoin(ctx, &metav1.CheckJoinRequest{})
		return err
	})
	request.ClusterEncrypts = a.membership.GetEncrypted()
	host := disks.ThisHost()
	host.Source = Passphrases(a.cfg, a.cluster.Timeout)
	a.plan, err = host.Check(ctx, request)
	if err != nil {
		return err
	}
	// Only a cluster that knows the machine by its certificate can have a disk key.
	unknown := a.membershipErr != nil && identity(a.cfg).Machine().ID != ""
	if unknown && request.Encrypt == nil && slices.ContainsFunc(a.plan.Disks, func(d disks.Planned) bool { return d.Format }) {
		return fmt.Errorf("nothing was formatted, because the cluster has not said whether it encrypts its disks: %w", callError(a.membershipErr))
	}
	return nil
}

// apply prepares the disks, starts their chunkservers, and waits for them.
func (a *diskAddition) apply(ctx context.Context) error {
	if a.plan.NeedsNewKey() {
		if err := callAsMachine(ctx, a.cfg, a.cluster.Timeout, createDiskKey); err != nil {
			return err
		}
		if a.membership != nil {
			a.plan.Warnings = append(a.plan.Warnings, saveRecoveryKey)
		}
	}
	for _, warning := range a.plan.Warnings {
		a.note("Warning: %s", warning)
	}
	for _, d := range a.plan.Disks {
		a.note("Preparing %s: %s", d.Path, d)
	}
	if err := a.plan.Apply(ctx, a.service.Owner.UID, a.service.Owner.GID); err != nil {
		return err
	}
	if err := eraseRemoved(a.erase, a.membership, a.note); err != nil {
		return err
	}
	for _, d := range a.plan.Disks {
		// Otherwise the cluster would empty the disk that has come back, and remove it.
		if c := findChunkserver(a.status, d.Chunkserver); c.GetRemoving() {
			if _, err := a.cluster.drain(ctx, &metav1.DrainChunkserverRequest{Id: c.GetId(), Cancel: true}); err != nil {
				return err
			}
		}
	}
	if err := saveDisks(ctx, a.cfg, a.plan.Config()); err != nil {
		return err
	}
	var failures []error
	for _, d := range a.plan.Disks {
		failures = append(failures, a.await(ctx, d))
	}
	return errors.Join(failures...)
}

// errChunkserverExited ends the wait for a new disk.
var errChunkserverExited = errors.New("the chunkserver has exited")

// await waits until the chunkserver of a disk serves. If a new one exits, it takes the disk off the machine again.
func (a *diskAddition) await(ctx context.Context, d disks.Planned) error {
	starting, cancel := context.WithTimeout(ctx, a.cluster.Timeout)
	defer cancel()
	reason := "the service has not started it"
	err := wait.Until(starting, diskPoll, func() (bool, error) {
		state, err := machine.Status(a.cfg)
		if err != nil || state.Applied != a.cfg.Version() {
			return false, err
		}
		daemon := state.Daemon(d.Name())
		reason = cmp.Or(daemon.GetError(), "it has not registered with the cluster")
		if daemon.GetState() == apistate.ProcessFailed && !d.Known { // the failure of a known disk may be from before it was mounted
			return false, errChunkserverExited
		}
		if daemon.GetState() != apistate.ProcessRunning || a.status == nil {
			return daemon.GetState() == apistate.ProcessRunning, nil
		}
		r, _ := a.cluster.Status(starting, a.cfg, metaclient.AdminTimeout) // retried
		c := ChunkserverOfDisk(r, a.cfg, d.Disk, uint64(disks.Inspect(d.Dir).Owner.ID))
		return c != nil && !IsDown(c), nil
	})
	switch {
	case errors.Is(err, errChunkserverExited):
		if err := dropDisk(ctx, a.cfg, a.service, d.Disk, a.cluster.Timeout, disks.ThisHost().Release); err != nil {
			return fmt.Errorf("the chunkserver of %s has failed (%s), and cannot be removed: %w", d.Path, reason, err)
		}
		if d.Chunkserver != 0 && d.Device != "" {
			reason += ". To use the disk as a new one, " + d.HowToErase()
		}
		return fmt.Errorf("%s was not added: %s", d.Path, reason)
	case err != nil && starting.Err() != nil:
		return fmt.Errorf("%s is added, but its chunkserver is not up yet: %s. It keeps trying: see ashlar disk list", d.Path, reason)
	}
	return err
}
