package repository

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
)

// SliceSize is the size of the part of a volume that one step handles and one index describes.
const SliceSize = 4 << 30

// The errors that a retry does not fix, besides those of the packages bucket and volumeio. They are wrapped in a text
// that names the cause. Any other error is temporary.
var (
	ErrNoRepository    = errors.New("there is no repository at this location")
	ErrOtherRepository = errors.New("this location has a different repository")
	ErrLostConfig      = errors.New("this location has backups, but its ashlar.json is missing or damaged")
	ErrReplacedConfig  = errors.New("the repository's ashlar.json has been overwritten")
	ErrNewerFormat     = errors.New("the repository has a newer format")
	ErrWrongKey        = errors.New("the key does not belong to this repository")
	ErrDamaged         = errors.New("damaged or missing object")
	ErrGone            = errors.New("the backup does not exist or has been deleted")
	ErrInvalid         = errors.New("invalid request")
)

// Ref locates the backup of one volume. Cluster and Family are lowercase hexadecimal digits.
type Ref struct {
	Cluster string `json:"cluster"`
	Family  string `json:"family"`
	ID      string `json:"id"`
}

// Member is a volume of a group.
type Member struct {
	Volume string `json:"volume"`
	Family string `json:"family"`
}

// Backup is what a manifest says about a backup. Its JSON form is part of the format.
type Backup struct {
	Ref
	Volume       string `json:"volume"`
	Snapshot     string `json:"snapshot"`
	Size         int64  `json:"size"`
	LogicalBlock uint32 `json:"logical_block"`
	ChunkSize    uint32 `json:"chunk_size"`
	StripeUnit   uint32 `json:"stripe_unit"`
	StripeCount  uint32 `json:"stripe_count"`
	Pool         string `json:"pool"`
	// Taken is when the snapshot was taken, and Finished when the manifest was written.
	Taken    time.Time `json:"taken"`
	Finished time.Time `json:"finished"`
	// Sequence and MaybeOlder order the data of a cluster's backups: see package backuporder.
	Sequence   uint64 `json:"sequence,omitempty,string"`
	MaybeOlder bool   `json:"maybe_older,omitempty"`
	// Group has all volumes that were backed up at the same instant, including this one.
	Group []Member `json:"group"`
	// Parent is the backup with which this one was compared, and Origin the one from which the volume was last restored.
	Parent    Ref  `json:"parent,omitzero"`
	Origin    Ref  `json:"origin,omitzero"`
	Scheduled bool `json:"scheduled"`
	// UnchangedSince is the oldest of the ancestors that are known to have the same size and content, or zero.
	UnchangedSince Ref `json:"unchanged_since,omitzero"`
	// AfterSalvage is the id of the cluster's first backup after the volume's last salvage, or empty.
	AfterSalvage string `json:"after_salvage,omitempty"`
	// IntervalSeconds is the interval of the volume's schedule for this repository, or 0.
	IntervalSeconds uint32 `json:"interval_seconds,omitempty"`
	// Identity is set if hosts know the volume by the identity of a LUN of another SAN.
	Identity *Identity `json:"identity,omitempty"`
	// DataBytes is the size of the blocks that are not zero. UploadedBytes is the size of the new packs and indexes.
	DataBytes     int64 `json:"data_bytes"`
	UploadedBytes int64 `json:"uploaded_bytes"`
}

// Identity has the content of the VPD page 80h, and the descriptors of the page 83h. It is never modified.
type Identity struct {
	Serial      []byte   `json:"serial,omitempty"`
	Designators [][]byte `json:"designators,omitempty"`
}

// Progress counts the work of a step while it runs. A nil Progress is allowed.
type Progress struct {
	// Done is in the unit of PlannedSlice.Bytes. Transferred is the bytes moved to or from the bucket.
	Done, Transferred atomic.Int64
	// Spared counts the damaged manifests and indexes that have cost nothing, because they are stored twice.
	Spared atomic.Int64
}

func (p *Progress) add(done, transferred int64) {
	if p != nil {
		p.Done.Add(done)
		p.Transferred.Add(transferred)
	}
}

// Plan lists the slices that have work to do. There may be none.
type Plan struct {
	Slices []PlannedSlice
	// State is for the other steps of a backup, and at most 4 KiB. It is empty for a restore and a verification.
	State    []byte
	Warnings []string
	// Damage is what the plan of a backup has found in its parent, or that of a scrub in the manifests.
	Damage Damage
}

// PlannedSlice is a slice and an estimate of the volume data that it will move.
type PlannedSlice struct {
	Slice uint32
	Bytes int64
}

// BackupSpec is the input of all steps of a backup.
type BackupSpec struct {
	// Backup is what the manifest will say. Parent is only a proposal. Finished, UnchangedSince and the byte counts
	// are ignored.
	Backup Backup
	// Snapshot is the content. Base is nil, or a snapshot of the same volume with the content of the parent.
	// FinishBackup uses neither.
	Snapshot, Base volumeio.Snapshot
}

// RestoreSpec is the input of all steps of a restore.
type RestoreSpec struct {
	Backup Ref
	// To is the volume, and Size its size, which is at least that of the backup. The rest of it will read as zeroes.
	// PlanRestore does not use To.
	To   volumeio.Destination
	Size int64
	// Current is a snapshot of the volume from before the first step, or nil if the volume was empty.
	Current volumeio.Snapshot
	// Base is nil, or a snapshot of the volume with the content of BaseBackup. It may be Current.
	Base       volumeio.Snapshot
	BaseBackup Ref
	// Cluster is as in VerifySpec.
	Cluster string
	// Lost, if not nil, lets a slice write zeroes in place of the data that cannot be read, and gets its ranges.
	Lost *Loss
}

// VerifySpec is the input of all steps of a verification.
type VerifySpec struct {
	Backup Ref
	// Data downloads and checks all data. Otherwise the indexes are read, and the packs are looked up.
	Data bool
	// Cluster, if not empty, is this cluster. Damaged objects are recorded below it, so that its next backup replaces them.
	Cluster string
}

// ScanSpec selects backups. The zero value selects all that exist.
type ScanSpec struct {
	Cluster  string
	Families []string
	ID       string
	// Newest, if not 0, limits the result to that many backups of each family of each cluster.
	Newest int
	// Deleted selects the backups that have a tombstone and still a manifest, instead of those that exist.
	Deleted bool
}

// ScanResult has the backups, sorted by id, volume and cluster. Warnings name the objects that could not be read.
type ScanResult struct {
	Backups  []Backup
	Warnings []string
	// LastIDs has the highest id in the tombstones and prune records of each cluster. A new backup needs a higher one.
	// It is incomplete if the scan selects an id.
	LastIDs map[string]string
}

// PruneSpec is the input of a prune.
type PruneSpec struct {
	Cluster, Family string
	// Delete has the ids of the backups to delete.
	Delete []string
	// Keep has the ids of the backups that are known to be finished. Unless such a backup is deleted, it keeps its objects
	// even if its manifest is not found.
	Keep []string
	// Before is a backup id. Any other backup with a lower id that has no manifest by now will never exist. The packs and
	// indexes of all other ids are left alone.
	Before string
	// TombstonesOnly ends the prune after the tombstones, unless the bucket is full. A later prune deletes the objects.
	TombstonesOnly bool
}

// PruneResult counts the packs, indexes and manifests that were deleted, and those that the bucket refused to delete.
// An append-only bucket is not searched, so Undeleted is only a lower bound.
type PruneResult struct {
	DeletedObjects, DeletedBytes, Undeleted int64
	Warnings                                []string
	// LeftoverBytes is the size of the packs and indexes that remain of deleted backups and of failed attempts. It is nil if
	// the prune has not listed the objects.
	LeftoverBytes *uint64
}

// Document is a file of a cluster that belongs to no volume. ID has the form of a backup id.
type Document struct {
	Cluster, Kind, ID string
	Content           []byte
}

// Options are the settings of Open.
type Options struct {
	Key Key
	// Pool is shared by all repositories of the process.
	Pool *Pool
	// ID, if not empty, is the id that the repository must have.
	ID string
	// Create creates the repository if the location has none and ID is empty.
	Create bool
	// WithoutConfig opens a repository that has lost its ashlar.json, with a warning.
	WithoutConfig bool
	// RestoreConfig stores a lost ashlar.json again, if the bucket has kept versions of the repository.
	RestoreConfig bool
}
