package catalog

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/control/diskid"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Fills indexes and changes the volumes that are being filled, for package fills.
type Fills struct {
	cat     *Catalog
	changed chan struct{}
	mu      struct {
		*sync.RWMutex // the Writer's
		// volumes has the records with a fill or with work that begins one, also in the trash.
		volumes map[layout.VolumeID]*VolumeRecord
		// status is replaced, never modified.
		status map[layout.VolumeID]*FillStatus
	}
}

// FillStatus is what the workers have reported about a fill. It is never modified. metav1.Fill explains the fields.
type FillStatus struct {
	Number  uint64
	Workers []string
	Worker  string
	// Stalled is why hosts cannot read unfilled blocks, and Paused why only the pass waits. Ended means that a pass has reached the end.
	Stalled, Paused string
	Ended           bool
	Done, Total     uint64
	Left            time.Duration
	UnreadableBytes uint64
	Unreadable      []snapshots.Range
}

func newFills(cat *Catalog) *Fills {
	fs := &Fills{cat: cat, changed: make(chan struct{}, 1)}
	fs.mu.RWMutex = &cat.w.RWMutex
	fs.mu.volumes = map[layout.VolumeID]*VolumeRecord{}
	return fs
}

// followLocked takes a volume's new record.
func (fs *Fills) followLocked(v *VolumeRecord) {
	filling := !v.Deleting && len(v.Clone.Fills()) > 0
	if !filling && fs.mu.volumes[v.ID] == nil {
		return
	}
	delete(fs.mu.volumes, v.ID)
	if filling {
		fs.mu.volumes[v.ID] = v
	}
	fs.Wake()
}

// Wake sends a value to Changed. It does not block.
func (fs *Fills) Wake() { wait.Signal(fs.changed) }

// Changed receives a value after the record of a volume with a fill has changed. It is for one receiver.
func (fs *Fills) Changed() <-chan struct{} { return fs.changed }

// All returns the volumes that have a fill or are about to, sorted by id. It includes the trash. The caller holds the turn or the lock.
func (fs *Fills) All() []*VolumeRecord {
	return slices.SortedFunc(maps.Values(fs.mu.volumes), func(a, b *VolumeRecord) int { return cmp.Compare(a.ID, b.ID) })
}

// Backups returns a volume that is being filled from each backup of a repository, by the id of the backup. The caller holds the
// turn or the lock.
func (fs *Fills) Backups(repositoryID string) map[string]*VolumeRecord {
	out := map[string]*VolumeRecord{}
	for _, v := range fs.All() {
		for _, f := range v.Clone.Fills() {
			if f.Backup != nil && f.Backup.RepositoryID == repositoryID {
				out[f.Backup.ID] = v
			}
		}
	}
	return out
}

// FillNeeds returns the refusal to remove something from which a volume is being filled.
func FillNeeds(v *VolumeRecord, what string) error {
	if v.Trash != nil {
		return apierr.New(apierr.Precondition, "the deleted volume %q was being filled, and needs %s: purge it first (ashlar volume purge %d)", v.Name, what, uint64(v.ID))
	}
	return apierr.New(apierr.Precondition, "volume %q is being filled, and needs %s: wait for that (ashlar volume fill %[1]s --wait)", v.Name, what)
}

// SetStatus replaces the status of all fills, and has new addresses of workers exported.
func (fs *Fills) SetStatus(status map[layout.VolumeID]*FillStatus) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for id, now := range status {
		if old := fs.mu.status[id]; old == nil || !slices.Equal(old.Workers, now.Workers) {
			fs.cat.changes.volumes[id] = true
			fs.cat.o.Changed()
		}
	}
	fs.mu.status = status
}

// Put adds a volume's new state to x. The caller holds the turn.
func (fs *Fills) Put(x *metastore.Tx, id layout.VolumeID, s snapshots.CloneState) {
	x.Quiet = true
	cloneVolumes{fs.cat}.Put(x, id, snapshots.CloneChange{State: s})
}

// CheckSpace returns an error if the rest of a fill has to wait, because a disk is at the limit for jobs.
func (fs *Fills) CheckSpace(v *VolumeRecord) error {
	if v.Reserved() {
		return nil
	}
	need := copysetBytes{}
	for _, id := range v.copysets() {
		need[id] = retryBytes
	}
	return fs.cat.JobSpace.checkRest("fill", need)
}

// FillSpec describes a new volume that is filled from an origin.
type FillSpec struct {
	InboundSpec
	From snapshots.Origin
}

// FillRequest asks for new volumes. Call identifies the call.
type FillRequest struct {
	Volumes []FillSpec
	Call    string
	// Check, Prepare and Added may be nil. They run in the transaction: Check first, Prepare on each record before it is
	// stored, and Added last.
	Check   func() error
	Prepare func(index int, v *VolumeRecord)
	Added   func(x *metastore.Tx, volumes []*VolumeRecord)
}

// Check returns the error with which Create would refuse a request, if any.
func (fs *Fills) Check(q *FillRequest) error {
	fs.mu.RLock()
	defer fs.mu.RUnlock()
	_, err := fs.plan(q)
	return err
}

// plan checks a request, and returns the records without ids. The caller holds the turn or the lock.
func (fs *Fills) plan(q *FillRequest) ([]*VolumeRecord, error) {
	var specs []InboundSpec
	for i := range q.Volumes {
		s := &q.Volumes[i]
		if err := cmp.Or(CheckLabels(s.Labels), s.Check()); err != nil {
			return nil, err
		}
		if slices.ContainsFunc(specs, func(other InboundSpec) bool { return other.Identity.Collides(s.Identity) }) {
			return nil, apierr.New(apierr.Exists, "%s has the identity of another LUN of the target, so hosts would take both for one disk: "+
				"move them in without keeping their identity", s.From.Name)
		}
		specs = append(specs, s.InboundSpec)
	}
	if q.Check != nil {
		if err := q.Check(); err != nil {
			return nil, err
		}
	}
	return fs.cat.Inbound.Plan("fill", specs)
}

// Create creates all volumes of a request or none, and returns when hosts can use them. If ctx is done first, that continues,
// and a retry of the call waits for it.
func (fs *Fills) Create(ctx context.Context, q *FillRequest) ([]layout.VolumeID, error) {
	var volumes []*VolumeRecord
	vs := fs.cat.Volumes
	err := vs.Holding(ctx, func() error {
		return fs.cat.w.Update(ctx, func(x *metastore.Tx) (err error) {
			if volumes, err = fs.plan(q); err != nil {
				return err
			}
			for i, v := range volumes {
				s := &q.Volumes[i]
				v.Labels, v.Request = s.Labels, q.Call
				if held := fs.cat.heldCopysets(v, v.Ranges[0]); held != nil {
					v.Ranges[0].Copysets = held
				}
				v.Clone = fs.cat.Clones.NewFill(x, s.From, q.Call)
				if q.Prepare != nil {
					q.Prepare(i, v)
				}
				if err := vs.addReserving(x, v, vs.reservesNew(v.Pool, s.Reserve)); err != nil {
					return err
				}
			}
			if q.Added != nil {
				q.Added(x, volumes)
			}
			return nil
		})
	})
	if err != nil {
		return nil, err
	}
	return IDs(volumes), fs.cat.Clones.Await(ctx, IDs(volumes), q.Call)
}

// Begun returns the volumes on which an earlier attempt of a call has started a fill, or nil.
func (fs *Fills) Begun(call string) []layout.VolumeID {
	volumes := fs.cat.Volumes.Select(func(v *VolumeRecord) bool { return call != "" && v.Clone.Request == call && !v.deleted() })
	if len(volumes) == 0 {
		return nil
	}
	return IDs(volumes)
}

// Rollback is snapshots.Clones.Rollback, which may have to enlarge volumes and to reserve their space.
func (fs *Fills) Rollback(ctx context.Context, q *snapshots.RollbackRequest) (ids []layout.VolumeID, err error) {
	err = fs.cat.Volumes.Holding(ctx, func() error {
		return fs.cat.Describer.Growing(ctx, func() error {
			ids, err = fs.cat.Clones.Rollback(ctx, q)
			return err
		})
	})
	return ids, err
}

// makeRoom gives a record the chunks and the space for its rollback to a backup or to another volume's snapshot. The caller
// holds the turn.
func (fs *Fills) makeRoom(x *metastore.Tx, v *VolumeRecord) error {
	vs, to, size := fs.cat.Volumes, &v.Clone.Work.To, v.Size
	if v.Move.Running() {
		return admissionCheck{fs.cat, v, snapshots.OpRollback}.moving()
	}
	if to.Size > size {
		v.Size = to.Size
		err := placement.CheckSize(uint64(to.Size), v.LogicalBlock, v.ChunkSize, v.StripeCount)
		if err == nil {
			err = vs.provision(x, v.Pool, to.Size-size)
		}
		if err == nil {
			err = vs.extend(v)
		}
		if err != nil {
			return err
		}
		v.Size = size
	}
	if v.Reserved() && to.Size > max(size, v.ReservedSize) {
		v.ReservedSize = to.Size
		if err := fs.cat.requireHold(v); err != nil {
			return err
		}
	}
	if to.Fill == nil {
		return nil
	}
	to.Ranges = len(v.Ranges)
	if v.Reserved() {
		return nil
	}
	return fs.cat.JobSpace.admit("fill", fmt.Sprintf("the new content of volume %q", v.Name), v.Pool, spread(v, to.Fill.Bytes))
}

// withForeignIdentity returns a volume that hosts would take for the LUN with an identity, or nil. It may be in the trash. The
// caller holds the turn or the lock.
func (vs *Volumes) withForeignIdentity(id *diskid.Identity) (found *VolumeRecord) {
	if id == nil {
		return nil
	}
	for v := range vs.all() {
		same := v.Identity.Collides(id) || v.Identity == nil && id.Has(v.NAA[:])
		if same && !v.Deleting && (found == nil || found.Trash != nil) {
			found = v
		}
	}
	return found
}

// checkForeignIdentity returns an error if a volume has the identity of a LUN, which may be nil.
func (vs *Volumes) checkForeignIdentity(id *diskid.Identity) error {
	switch v := vs.withForeignIdentity(id); {
	case v == nil:
		return nil
	case v.Trash != nil:
		return apierr.New(apierr.Exists, "the deleted volume %q has the same identity: undelete it (ashlar volume undelete %d), "+
			"or purge it (ashlar volume purge %[2]d)", v.Name, uint64(v.ID))
	default:
		return apierr.New(apierr.Exists, "volume %q has the same identity, and hosts would take both for one disk: "+
			"do without keeping the identity, or delete that volume first (ashlar volume delete %[1]s --now)", v.Name)
	}
}
