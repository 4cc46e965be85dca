package catalog

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/seal"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Tables of the store.
const (
	volumeTable        = "volume"
	trashTable         = "trash"
	targetTable        = "target"
	grantTable         = "grant"
	reservationTable   = "reservation"
	describedTable     = "described"
	discoveryTable     = "discovery"
	deletedTargetTable = "deletedtarget"
)

// Space provides information about copysets and their disks.
type Space interface {
	// Candidates returns the copysets of a pool, and whether the pool exists.
	Candidates(pool string) ([]placement.Candidate, bool)
	// Overcommit returns a pool's limit on the provisioned size, and the usable capacity of which it is a multiple. The
	// ratio is 0 if there is no limit.
	Overcommit(pool string) (ratio float64, capacity uint64)
	// LastVolume returns the highest volume id for which any copyset has data.
	LastVolume() layout.VolumeID
	// NearlyFull returns the disks that are nearly full, and what hosts need there.
	NearlyFull() map[layout.ChunkserverID]placement.NearlyFullDisk
	// FullDisk returns a chunkserver of the given copysets whose disk is nearly full, or 0 if there is none.
	FullDisk(in []layout.CopysetID) layout.ChunkserverID
	// Shortage returns a disk on which more bytes in each replica of some copysets do not fit. Its Disk is 0 if they fit.
	Shortage(more map[layout.CopysetID]uint64) placement.Shortage
	// Excess is like Shortage, for the limit of jobs.
	Excess(more map[layout.CopysetID]uint64) placement.Shortage
	// Holding returns the copysets that report data, versions or a base of a volume.
	Holding(volume layout.VolumeID) []layout.CopysetID
	// Complete reports whether the running chunkservers have had time to report their copysets.
	Complete() bool
	// Stored returns the bytes of a volume's content in the given copysets, and those that only its versions use.
	Stored(volume layout.VolumeID, in []layout.CopysetID) (content, kept uint64)
	// Held returns the number of bytes of a volume on each disk, in the given copysets.
	Held(volume layout.VolumeID, in []layout.CopysetID) placement.DiskBytes
}

// Topology provides what the reconciliation needs to know about all copysets. *topology.Topology documents the methods.
type Topology interface {
	CopysetIDs() []layout.CopysetID
	WithStrays(pool string) layout.ChunkserverID
	LastSalvage() uint64
	SalvageOf(layout.CopysetID) (number uint64, known bool)
}

// Options configure a Catalog.
type Options struct {
	Store *metastore.Store
	Log   *zap.Logger
	Space Space
	// Reserver is nil below level.ReservedSpace.
	Reserver Reserver
	// Raiser may be nil, in which case no copyset is notified.
	Raiser Raiser
	// Copysets sends the steps of write barriers, clones and rollbacks. Revision is higher than that of any earlier
	// term.
	Copysets snapshots.CloneCopysets
	Revision int64
	// Replicas reads the state of copysets after a metadata restore. If it is nil, volumes are not reconciled.
	Replicas Replicas
	// Fences stores and reads the flags of inbound volumes. It may be nil if there are none.
	Fences snapshots.Fences
	// Counter counts the space of versions. It may be nil.
	Counter *snapshots.SpaceCounter
	// Descriptions stores the descriptions of volumes in their copysets. It may be nil, and Topology may be nil if it is.
	Descriptions Descriptions
	Topology     Topology
	// RestoredBelow is 0 unless the metadata was ever restored. It may then lack volumes and copysets with lower ids.
	RestoredBelow uint64
	// Salvaging reports whether a copyset is being salvaged. It may be nil.
	Salvaging func(layout.CopysetID) bool
	// Unreported returns the copysets whose chunkservers have yet to show that the metadata is current. It may be nil.
	Unreported func() map[layout.CopysetID]bool
	// Owners returns the prefixes of the limited users who can change volumes. It is called with the turn or the lock held,
	// and may be nil.
	Owners func() []string
	// Sealer encrypts CHAP secrets. If it is nil, secrets are rejected.
	Sealer *seal.Sealer
	// LeastEpoch is the lowest number that an epoch may have (layout.Epoch.AtLeast).
	LeastEpoch uint64
	// TrashKeep is how long a deleted volume can be undeleted. Zero disables the trash.
	TrashKeep time.Duration
	// RaiseWait bounds how long a call that revokes access waits for the copysets. The default is 2 s.
	RaiseWait time.Duration
	// RaiseRetry is the delay before unresponsive copysets are retried. The default is 1 s.
	RaiseRetry time.Duration
	// Changed is called when the exports for gateways may have changed. It must not block. It may be nil.
	Changed func()
	// Publish sends the current exports to the gateways, and waits briefly for their confirmations. It fails only if its
	// context is done. It may be nil.
	Publish func(context.Context) error
	// Seed determines the placement of chunks.
	Seed uint64
	// ClockInDoubt is as in snapshots.Options.
	ClockInDoubt func() bool
	// Now returns the current time. The default is time.Now.
	Now func() time.Time
}

// ids are the next free ids.
type ids struct {
	Volume    layout.VolumeID    `json:"volume"`
	Initiator layout.InitiatorID `json:"initiator"`
}

// Catalog is the state of one term of the active metaserver. It ties together parts that each have their own state and
// use one another through methods. It is safe for concurrent use.
type Catalog struct {
	Volumes      *Volumes
	Trash        *Trash
	Targets      *Targets
	Reservations *Reservations
	Access       *Access
	Attachments  *Attachments
	Snapshots    *snapshots.Snapshots
	Clones       *snapshots.Clones
	Reconciler   *Reconciler
	Describer    *Describer
	Discovery    *Discovery
	Inbound      *Inbound
	Moves        *Moves
	Fills        *Fills
	JobSpace     *JobSpace

	o Options
	// w serializes the changes of all parts.
	w       *metastore.Writer
	ids     *metastore.IDs[ids]
	revoker *revoker
	// awaited holds the snapshots from which a clone, rollback or fill is in progress.
	awaited snapshots.Uses
	changes changeSet
	// reserved is what the disks were told to keep for each copy, and holds are the reservations that no record has yet. The lock
	// guards both.
	reserved map[layout.VolumeID]map[layout.CopysetID]uint64
	holds    []*spaceHold
	// scope is that of the current change, or nil. The turn guards it.
	scope *Scope
}

// Open loads the catalog.
func Open(ctx context.Context, o Options) (*Catalog, error) {
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Changed == nil {
		o.Changed = func() {}
	}
	if o.Publish == nil {
		o.Publish = func(context.Context) error { return nil }
	}
	if o.Salvaging == nil {
		o.Salvaging = func(layout.CopysetID) bool { return false }
	}
	if o.Unreported == nil {
		o.Unreported = func() map[layout.CopysetID]bool { return nil }
	}
	if o.Owners == nil {
		o.Owners = func() []string { return nil }
	}
	if o.RaiseWait <= 0 {
		o.RaiseWait = 2 * time.Second
	}
	if o.RaiseRetry <= 0 {
		o.RaiseRetry = time.Second
	}
	cat := &Catalog{o: o, w: metastore.NewWriter(o.Store, o.Changed), awaited: snapshots.Uses{}, changes: newChangeSet()}
	cat.reserved = map[layout.VolumeID]map[layout.CopysetID]uint64{}
	cat.Describer = newDescriber(cat)
	cat.Discovery = newDiscovery(cat)
	cat.Volumes = newVolumes(cat)
	cat.Trash = newTrash(cat)
	cat.Targets = newTargets(cat)
	cat.Reservations = newReservations(cat)
	cat.Access = newAccess(cat)
	cat.Reconciler = newReconciler(cat)
	cat.Inbound = &Inbound{cat: cat}
	cat.Moves = newMoves(cat)
	cat.Fills = newFills(cat)
	cat.JobSpace = &JobSpace{cat: cat}
	cat.revoker = newRevoker(revokerOptions{
		Log: o.Log, Raiser: o.Raiser, Retry: o.RaiseRetry, Now: o.Now,
		Next: cat.Access.raiseTargets, Publish: o.Publish, Unreported: o.Unreported, Acked: cat.Access.recordAcks,
		BeforeRaise: cat.Reconciler.keepEnforced,
	})
	var err error
	if cat.ids, err = metastore.LoadIDs(ctx, o.Store, "namespace", ids{Volume: 1, Initiator: 1}); err != nil {
		return nil, err
	}
	cat.Snapshots, err = snapshots.Open(ctx, snapshots.Options{
		Store: o.Store, Writer: cat.w, Volumes: snapshotVolumes{cat}, Copysets: o.Copysets, Log: o.Log, Now: o.Now, ClockInDoubt: o.ClockInDoubt,
		CheckShare: cat.checkVolumeShare, Unreported: o.Unreported, ConfirmSpace: cat.confirmSnapshotSpace,
		CheckSpace: func(ids []layout.VolumeID) error {
			return cmp.Or(cat.checkFirstSnapshot(ids), cat.checkSnapshotSpace(ids))
		},
	})
	if err != nil {
		return nil, err
	}
	cat.Clones = snapshots.NewClones(snapshots.CloneOptions{
		Writer: cat.w, Volumes: cloneVolumes{cat}, Snapshots: cat.Snapshots, Copysets: o.Copysets, Epoch: layout.Epoch(o.Revision), Log: o.Log, Now: o.Now,
	})
	for _, load := range []func(context.Context) error{
		cat.Volumes.load, cat.Trash.load, cat.Reservations.load, cat.Targets.load, cat.Discovery.load, cat.Describer.load,
	} {
		if err := load(ctx); err != nil {
			return nil, err
		}
	}
	cat.Attachments, err = openAttachments(ctx, cat)
	return cat, err
}

// newInitiator allocates an initiator id.
func (cat *Catalog) newInitiator(x *metastore.Tx) layout.InitiatorID {
	ids := cat.ids.In(x)
	ids.Initiator++
	return ids.Initiator - 1
}

// Run notifies copysets of revoked access until ctx is done.
func (cat *Catalog) Run(ctx context.Context) error {
	if err := cat.Reservations.failSanitizes(ctx); err != nil {
		return err
	}
	return cat.revoker.run(ctx)
}

func key(id uint64) string { return fmt.Sprintf("%016x", id) }
