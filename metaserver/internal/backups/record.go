package backups

import (
	"cmp"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/diskid"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Ref locates the backup of one volume in a repository, as metav1.BackupRef does. The zero Ref means none.
type Ref struct {
	Cluster string `json:"cluster"`
	Family  string `json:"family"`
	ID      string `json:"id"`
}

// RefOf converts a message, which may be nil.
func RefOf(m *metav1.BackupRef) Ref { return Ref{m.GetCluster(), m.GetFamily(), m.GetId()} }

// Message returns nil for the zero Ref.
func (r Ref) Message() *metav1.BackupRef {
	if r == (Ref{}) {
		return nil
	}
	return &metav1.BackupRef{Cluster: r.Cluster, Family: r.Family, Id: r.ID}
}

// state is the state of a backup's record.
type state string

const (
	listed state = ""
	// incomplete means that the last scan did not find all manifests of the group.
	incomplete state = "incomplete"
	// deleted means that some tombstones have yet to be written.
	deleted state = "deleted"
)

// backup is the record of one of this cluster's backups. It is replaced, never modified.
type backup struct {
	Repository string `json:"repository"`
	ID         string `json:"id"`
	State      state  `json:"state,omitempty"`
	Scheduled  bool   `json:"scheduled,omitempty"`
	// Members are sorted by name. A deleted backup has only the names, families and uploaded bytes of those without a tombstone.
	Members []member `json:"members"`
	// Era is Options.Era when the backup was made or deleted.
	Era uint64 `json:"era,omitempty"`
	// Deleted is a backup id that sorts a deletion among the prunes. PruneUnixMs is when a prune is due for it.
	Deleted     string `json:"deleted,omitempty"`
	PruneUnixMs int64  `json:"prune_unix_ms,omitempty"`
	// Expired means that retention has deleted the backup, so nobody waits for its space.
	Expired bool `json:"expired,omitempty"`
	// Accepted means that an administrator has ended the alarm about the backup's damage.
	Accepted bool `json:"accepted,omitempty"`
	// FromCopy means that another cluster with this id may have made the backup (invariant 17).
	FromCopy bool `json:"from_copy,omitempty"`
}

// member is one volume of a backup. Most fields are as in metav1.VolumeBackup.
type member struct {
	Volume         string `json:"volume"`
	Family         string `json:"family"`
	Snapshot       string `json:"snapshot,omitempty"`
	Size           uint64 `json:"size,omitempty"`
	LogicalBlock   uint32 `json:"logical_block,omitempty"`
	ChunkSize      uint32 `json:"chunk_size,omitempty"`
	StripeUnit     uint32 `json:"stripe_unit,omitempty"`
	StripeCount    uint32 `json:"stripe_count,omitempty"`
	Pool           string `json:"pool,omitempty"`
	TakenUnixMs    int64  `json:"taken_unix_ms,omitempty"`
	FinishedUnixMs int64  `json:"finished_unix_ms,omitempty"`
	Parent         Ref    `json:"parent,omitzero"`
	Origin         Ref    `json:"origin,omitzero"`
	UnchangedSince Ref    `json:"unchanged_since,omitzero"`
	DataBytes      uint64 `json:"data_bytes,omitempty"`
	UploadedBytes  uint64 `json:"uploaded_bytes,omitempty"`
	VerifiedUnixMs int64  `json:"verified_unix_ms,omitempty"`
	Damage         string `json:"damage,omitempty"`
	// ManifestMissing means that the damage is only what a scan has found, so a later scan can disprove it.
	ManifestMissing bool `json:"manifest_missing,omitempty"`
	// Sequence and MaybeOlder are the same in all members.
	Sequence   uint64 `json:"sequence,omitempty"`
	MaybeOlder bool   `json:"maybe_older,omitempty"`
	// Identity is set from level.Fills on.
	Identity *diskid.Identity `json:"identity,omitempty"`
	// Source is the snapshot that was copied. It is zero for a backup that a scan has found.
	Source layout.Base `json:"source,omitzero"`
}

func memberOf(m *metav1.VolumeBackup) member {
	return member{
		Volume: m.GetVolume(), Family: m.GetRef().GetFamily(), Snapshot: m.GetSnapshot(), Size: m.GetSize(), LogicalBlock: m.GetLogicalBlock(),
		ChunkSize: m.GetChunkSize(), StripeUnit: m.GetStripeUnit(), StripeCount: m.GetStripeCount(), Pool: m.GetPool(),
		TakenUnixMs: m.GetTakenUnixMs(), FinishedUnixMs: m.GetFinishedUnixMs(), Parent: RefOf(m.GetParent()), Origin: RefOf(m.GetOrigin()),
		UnchangedSince: RefOf(m.GetUnchangedSince()), DataBytes: m.GetDataBytes(), UploadedBytes: m.GetUploadedBytes(),
		Sequence: m.GetSequence(), MaybeOlder: m.GetMaybeOlder(), Identity: diskid.Stored(m.GetIdentity()),
	}
}

func (r *backup) key() string { return r.Repository + "/" + r.ID }

// member returns the member with a family, or nil.
func (r *backup) member(family string) *member {
	if i := slices.IndexFunc(r.Members, func(m member) bool { return m.Family == family }); i >= 0 {
		return &r.Members[i]
	}
	return nil
}

// clone returns a copy whose members can be modified.
func (r *backup) clone() *backup {
	next := *r
	next.Members = slices.Clone(r.Members)
	return &next
}

// uploaded returns the bytes that a backup has added to the repository. r may be nil.
func (r *backup) uploaded() (bytes uint64) {
	if r == nil {
		return 0
	}
	for i := range r.Members {
		bytes += r.Members[i].UploadedBytes
	}
	return bytes
}

func (r *backup) damaged() bool {
	return slices.ContainsFunc(r.Members, func(m member) bool { return m.Damage != "" })
}

func (r *backup) volumes() (names []string) {
	for i := range r.Members {
		names = append(names, r.Members[i].Volume)
	}
	return names
}

// messages returns the members for which want is true. want may be nil.
func (r *backup) messages(cluster string, want func(*member) bool) (out []*metav1.VolumeBackup) {
	var group []*metav1.GroupMember
	for i := range r.Members {
		group = append(group, &metav1.GroupMember{Volume: r.Members[i].Volume, Family: r.Members[i].Family})
	}
	for i := range r.Members {
		m := &r.Members[i]
		if want != nil && !want(m) {
			continue
		}
		out = append(out, &metav1.VolumeBackup{
			Ref: Ref{cluster, m.Family, r.ID}.Message(), Repository: r.Repository, Volume: m.Volume, Snapshot: m.Snapshot, Size: m.Size,
			LogicalBlock: m.LogicalBlock, ChunkSize: m.ChunkSize, StripeUnit: m.StripeUnit, StripeCount: m.StripeCount, Pool: m.Pool,
			TakenUnixMs: m.TakenUnixMs, FinishedUnixMs: m.FinishedUnixMs, Group: group, Parent: m.Parent.Message(), Origin: m.Origin.Message(),
			UnchangedSince: m.UnchangedSince.Message(), Scheduled: r.Scheduled, DataBytes: m.DataBytes, UploadedBytes: m.UploadedBytes,
			VerifiedUnixMs: m.VerifiedUnixMs, Damage: m.Damage, Sequence: m.Sequence, MaybeOlder: m.MaybeOlder, Identity: m.Identity.Message(),
		})
	}
	return out
}

// family is the record about a volume's backups in one repository. It is stored by value.
type family struct {
	Repository string `json:"repository"`
	Family     string `json:"family"`
	// Handled is the cut of the last scheduled snapshot whose backup was finished or canceled.
	Handled uint64  `json:"handled,omitempty"`
	Failure failure `json:"failure,omitzero"`
	// Highest is the highest cut whose backup has finished. It outlasts that backup, which a standby may have applied.
	Highest uint64 `json:"highest,omitempty"`
	// Tombstoned and Collected are the pruneJob.Before of the last prune that only wrote tombstones, and of the last other one.
	Tombstoned string `json:"marked,omitempty"`
	Collected  string `json:"collected,omitempty"`
	// Leftover is the size of the objects that remain of backups without a record. A prune that lists the objects measures it.
	Leftover uint64 `json:"leftover,omitempty"`
}

// failure describes the failed backups since the last successful one.
type failure struct {
	Count int `json:"count"`
	// Text, Kind, Cut and Scheduled are those of the last one.
	Text      string             `json:"text"`
	Kind      metav1.FailureKind `json:"kind,omitempty"`
	Cut       uint64             `json:"cut"`
	Scheduled bool               `json:"scheduled,omitempty"`
	UnixMs    int64              `json:"unix_ms"`
}

func (f *family) key() string { return f.Repository + "/" + f.Family }

// Groups returns the complete groups in the result of a scan, oldest first. Each is in the order of its members.
func Groups(found []*metav1.VolumeBackup) [][]*metav1.VolumeBackup {
	return slices.DeleteFunc(group(found), func(g []*metav1.VolumeBackup) bool { return !complete(g) })
}

// group sorts the result of a scan into groups, including incomplete ones.
func group(found []*metav1.VolumeBackup) (out [][]*metav1.VolumeBackup) {
	byGroup := func(a, b *metav1.VolumeBackup) int {
		return cmp.Or(cmp.Compare(a.GetRef().GetId(), b.GetRef().GetId()), cmp.Compare(a.GetRef().GetCluster(), b.GetRef().GetCluster()))
	}
	for _, m := range slices.SortedFunc(slices.Values(found), func(a, b *metav1.VolumeBackup) int {
		return cmp.Or(byGroup(a, b), cmp.Compare(a.GetVolume(), b.GetVolume()))
	}) {
		if len(out) == 0 || byGroup(out[len(out)-1][0], m) != 0 {
			out = append(out, nil)
		}
		out[len(out)-1] = append(out[len(out)-1], m)
	}
	return out
}

// complete reports whether g has exactly the volumes that each of its manifests lists.
func complete(g []*metav1.VolumeBackup) bool {
	return !slices.ContainsFunc(g, func(m *metav1.VolumeBackup) bool {
		return !slices.EqualFunc(g, m.GetGroup(), func(have *metav1.VolumeBackup, want *metav1.GroupMember) bool {
			return have.GetRef().GetFamily() == want.GetFamily()
		})
	})
}
