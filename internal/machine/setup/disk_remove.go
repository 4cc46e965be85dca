package setup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// A disk is removed in these steps. Each is durable, and is skipped or harmless when the command runs again:
//
//  1. A chunkserver that works is drained, and the metaserver decides whether its drive is to be erased.
//  2. The metaserver confirms that it may stop, and from then on removes it by itself.
//  3. The disk leaves machine.yaml, and the service stops the chunkserver.
//  4. The disk is unmounted, and leaves the machine's table.
//
// The metaserver and the disk agent take the later steps too, so the command may find them done. Only the agent erases.

// ErrDrainCanceled means that somebody has canceled the drain of a disk that was being removed.
var ErrDrainCanceled = errors.New("the drain was canceled, so the disk stays")

// DiskRemoval is the removal of a disk from this machine. After BeginDiskRemoval, call Advance for as long as Draining
// reports true, and then Finish. The machine is not locked in between, so that a disk can be added during the drain.
type DiskRemoval struct {
	Disk machine.Disk
	// Chunkserver is the disk's chunkserver as of the start of its drain, and later as of step 2. It is nil if the disk
	// has none, or if the removal is forced.
	Chunkserver *metav1.Chunkserver
	// Listed is the disk as the cluster has described it in step 1, or nil if its chunkserver has not worked since.
	Listed *metav1.Disk

	cluster  Cluster
	cfg      *machine.Config
	service  *Service
	force    bool
	keepData bool
	// mayStop means that steps 1 and 2 are done, or not needed.
	mayStop bool
}

// Drain is the state of a disk's drain. It is zero if there is nothing to report.
type Drain struct {
	Chunkserver *metav1.Chunkserver
	// Tasks are those of the whole cluster.
	Tasks []*metav1.Task
	// Stuck is the alarm that says why the drain cannot continue, or nil.
	Stuck *metav1.Alarm
}

// BeginDiskRemoval finds the disk at path, which is its directory or device, and starts its drain if it needs one. With
// force, it does not ask the cluster. keepData is as in metav1.RemoveDiskRequest.
func BeginDiskRemoval(ctx context.Context, cluster Cluster, path string, force, keepData bool) (*DiskRemoval, error) {
	unlock, err := Lock()
	if err != nil {
		return nil, err
	}
	cfg, err := loadSetUpMachine(ctx)
	unlock()
	if err != nil {
		return nil, err
	}
	disk, err := disks.Find(cfg.Disks, path)
	if err != nil {
		return nil, err
	}
	service, err := FindService(ctx)
	if err != nil {
		return nil, err
	}
	r := &DiskRemoval{Disk: disk, cluster: cluster, cfg: cfg, service: service, force: force, keepData: keepData}
	r.mayStop = force || disk.Number == 0
	if err := r.beginDrain(ctx); err != nil {
		return nil, err
	}
	return r, nil
}

// beginDrain returns once the drain has begun, or has turned out not to be needed.
func (r *DiskRemoval) beginDrain(ctx context.Context) error {
	return wait.Until(ctx, diskPoll, func() (bool, error) {
		_, err := r.Advance(ctx)
		return r.mayStop || r.Chunkserver != nil, err
	})
}

// Draining reports whether the cluster still needs the disk's chunkserver.
func (r *DiskRemoval) Draining() bool { return !r.mayStop }

// Advance checks the drain once, and takes step 1 or 2 if it is due. It can be called again after an error.
func (r *DiskRemoval) Advance(ctx context.Context) (Drain, error) {
	if r.mayStop {
		return Drain{}, nil
	}
	disk := disks.Inspect(r.Disk.Dir)
	cluster, err := r.cluster.Status(ctx, r.cfg, r.cluster.Timeout)
	if err != nil {
		return Drain{}, err
	}
	if alarmOf(cluster, alarm.Young, 0) != nil { // the metaserver cannot tell yet which chunkservers are down
		return Drain{}, nil
	}
	c := ChunkserverOfDisk(cluster, r.cfg, r.Disk, uint64(disk.Owner.ID))
	if c == nil {
		if r.Listed == nil { // otherwise the cluster has completed the removal
			r.Chunkserver = nil
		} else {
			r.Chunkserver.Copysets = 0
		}
		if daemonState(r.cfg, r.Disk) == apistate.ProcessRunning {
			return Drain{}, fmt.Errorf("a chunkserver is running in %s, but the cluster does not list it there: see ashlar status, and retry", r.Disk.Dir)
		}
		r.mayStop = true
		return Drain{}, nil
	}
	if diskIsDead(r.cfg, r.Disk, disk, c) {
		return Drain{}, r.confirmStop(ctx, c)
	}
	first := r.Chunkserver == nil
	if first || IsDown(c) { // the state "down" hides whether the drain was canceled
		c, err = r.cluster.drain(ctx, &metav1.DrainChunkserverRequest{Id: c.GetId(), IfPossible: true})
		if err != nil {
			return Drain{}, err
		}
		r.Chunkserver = c
	}
	if r.Listed == nil && !IsDown(c) { // the cluster would give up one that is down
		if err := r.request(ctx, c); err != nil {
			return Drain{}, err
		}
	}
	if first {
		return Drain{Chunkserver: c}, nil
	}
	stuck := alarmOf(cluster, alarm.DrainStuck, c.GetId())
	if c.GetCopysets() == 0 {
		err := r.confirmStop(ctx, c)
		if status.Code(err) == codes.FailedPrecondition { // the other replicas may still need its vote or its blocks
			err = nil
		}
		return Drain{Chunkserver: c, Stuck: stuck}, err
	}
	if stuck == nil && !IsDown(c) && c.GetState() != metav1.ChunkserverState_CHUNKSERVER_STATE_DRAINING {
		return Drain{}, ErrDrainCanceled
	}
	return Drain{Chunkserver: c, Tasks: cluster.GetTasks(), Stuck: stuck}, nil
}

// request has the cluster remove a chunkserver that is being drained.
func (r *DiskRemoval) request(ctx context.Context, c *metav1.Chunkserver) (err error) {
	ctx, cancel := context.WithTimeout(ctx, r.cluster.Timeout)
	defer cancel()
	r.Listed, err = r.cluster.Admin.RemoveDisk(ctx, &metav1.RemoveDiskRequest{Id: c.GetId(), KeepData: r.keepData})
	return err
}

// confirmStop takes step 2.
func (r *DiskRemoval) confirmStop(ctx context.Context, c *metav1.Chunkserver) error {
	c, err := r.cluster.drain(ctx, &metav1.DrainChunkserverRequest{Id: c.GetId(), Remove: true})
	if err != nil {
		return err
	}
	r.Chunkserver = c
	r.mayStop = true
	return nil
}

// Finish takes steps 3 and 4. It returns a sentence about what is left to do, or "".
func (r *DiskRemoval) Finish(ctx context.Context) (next string, err error) {
	if r.Draining() {
		return "", fmt.Errorf("the drain of %s is not complete: run the command again", r.Disk.Dir)
	}
	if err := r.release(ctx); err != nil {
		return "", err
	}
	switch {
	case r.force:
		return "Its chunkserver stays in the cluster, and is down until the disk is plugged into a machine, or added here again (ashlar disk add DEVICE).", nil
	case r.Chunkserver != nil:
		return r.afterRemoval(ctx), nil
	}
	return "", nil
}

// release takes steps 3 and 4 under the machine's lock.
func (r *DiskRemoval) release(ctx context.Context) error {
	unlock, err := Lock()
	if err != nil {
		return err
	}
	defer unlock()
	cfg, err := loadSetUpMachine(ctx) // a disk may have been added meanwhile
	if err != nil {
		return err
	}
	if r.Listed.GetErase() {
		if err := disks.ThisHost().NoteErasure(r.Disk.Dir, r.Listed.GetId()); err != nil {
			return err
		}
	}
	return dropDisk(ctx, cfg, r.service, r.Disk, r.cluster.Timeout, disks.ThisHost().Release)
}

// diskIsDead reports whether a disk cannot serve its data. A chunkserver that is merely stopped or restarting can.
func diskIsDead(cfg *machine.Config, d machine.Disk, disk disks.State, c *metav1.Chunkserver) bool {
	if !IsDown(c) {
		return c.GetDiskError() != ""
	}
	return disk.Owner.ID == 0 || c.GetRemoving() || daemonState(cfg, d) == apistate.ProcessFailed
}

// daemonState returns the state of a disk's process, or "" if the service does not run it.
func daemonState(cfg *machine.Config, d machine.Disk) string {
	state, err := machine.Status(cfg)
	if err != nil {
		return ""
	}
	return state.Daemon(d.Name()).GetState()
}

// alarmOf returns an alarm about a chunkserver, or nil.
func alarmOf(r *metav1.ClusterStatusReply, k *alarm.Kind, chunkserver uint64) *metav1.Alarm {
	for _, a := range r.GetAlarms() {
		if a.GetId() == k.ID && a.GetChunkserver() == chunkserver {
			return a
		}
	}
	return nil
}

// removalWait limits the wait for the metaserver to remove a drained chunkserver, which it also does later.
const removalWait = 10 * time.Second

// afterRemoval returns what remains to be done for a chunkserver that has stopped, or "". The caller must not hold the
// machine's lock: the metaserver waits for the disk agent's report that the disk is gone, and the agent needs the lock for that.
func (r *DiskRemoval) afterRemoval(ctx context.Context) string {
	c := r.Chunkserver
	ctx, cancel := context.WithTimeout(ctx, removalWait)
	defer cancel()
	if c.GetCopysets() == 0 {
		err := wait.Until(ctx, diskPoll, func() (bool, error) {
			_, err := r.cluster.Admin.ShowChunkserver(ctx, &metav1.ShowChunkserverRequest{Id: c.GetId()})
			return false, err
		})
		if status.Code(err) == codes.NotFound {
			return ""
		}
		return fmt.Sprintf("Chunkserver %d leaves the cluster once all replicas of its former copysets are up.", c.GetId())
	}
	// The chunkserver is being drained already, so this only asks whether that can succeed.
	_, err := r.cluster.drain(ctx, &metav1.DrainChunkserverRequest{Id: c.GetId(), IfPossible: true})
	if status.Code(err) == codes.FailedPrecondition {
		add := "ashlar disk add DEVICE --format"
		if c.GetPool() != "default" {
			add += " --pool " + c.GetPool()
		}
		return fmt.Sprintf("%d copysets lack a replica until you add a new disk: %s", c.GetCopysets(), add)
	}
	return fmt.Sprintf("The replicas of chunkserver %d are being rebuilt on other disks: see ashlar cluster tasks.", c.GetId())
}
