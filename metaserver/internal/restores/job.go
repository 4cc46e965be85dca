package restores

import (
	"context"
	"encoding/hex"
	"encoding/json"

	"golang.org/x/sync/errgroup"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/direct"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/control/diskid"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// part is the Data of a job's part.
type part struct {
	Backup backups.Ref `json:"backup"`
	// Name, Size, Sequence and TakenUnixMs are those in the backup.
	Name        string `json:"name,omitempty"`
	Size        uint64 `json:"size,omitempty"`
	Sequence    uint64 `json:"sequence,omitempty"`
	TakenUnixMs int64  `json:"taken_unix_ms,omitempty"`
	// Current and Base are the cuts of the snapshots in metav1.RestoreWork, or 0.
	Current    uint64      `json:"current,omitempty"`
	Base       uint64      `json:"base,omitempty"`
	BaseBackup backups.Ref `json:"base_backup,omitzero"`
	// Empty means that nothing has been written to the volume yet.
	Empty bool `json:"empty,omitempty"`
	// Salvage is the number of the volume's last salvage before the job.
	Salvage uint64 `json:"salvage,omitempty"`
}

// progress is the Data of a job.
type progress struct {
	// Identity means that a restore keeps the identity of the volumes.
	Identity bool `json:"identity,omitempty"`
	// Latest is as in Request, and Sequence and TakenUnixMs are those of the first backup that the restore has read. Pruned is
	// set from the loss of a backup until its successor is chosen.
	Latest      bool   `json:"latest,omitempty"`
	Sequence    uint64 `json:"sequence,omitempty"`
	TakenUnixMs int64  `json:"taken_unix_ms,omitempty"`
	Pruned      bool   `json:"pruned,omitempty"`
	// AsOfUnixMs is as in Request.
	AsOfUnixMs int64 `json:"as_of_unix_ms,omitempty"`
	// Opened means that the fence before the job's writes has been started, and WritesFenced that after them.
	Opened       bool `json:"opened,omitempty"`
	WritesFenced bool `json:"sealed,omitempty"`
}

// encode returns the JSON of a part or a progress.
func encode[T part | progress](v T) json.RawMessage {
	b, _ := json.Marshal(v) // cannot fail for these types
	return b
}

// decode is the reverse of encode.
func decode[T part | progress](b json.RawMessage) (v T) {
	_ = json.Unmarshal(b, &v) // the job's record has been parsed, and only encode writes this
	return v
}

// identityOf returns the NAA designator of a backup's volume.
func identityOf(b *metav1.VolumeBackup) ([16]byte, error) {
	naa, err := hex.DecodeString(b.GetRef().GetFamily())
	if err != nil || len(naa) != 16 || naa[0]>>4 != 6 {
		return [16]byte{}, apierr.New(apierr.Invalid, "backup %s of volume %q has no valid identity", b.GetRef().GetId(), b.GetVolume())
	}
	return [16]byte(naa), nil
}

// specOf returns the specification of a volume for a backup. The caller holds the turn or the lock.
func (m *Manager) specOf(b *metav1.VolumeBackup, name, pool string, identity bool) (q catalog.InboundSpec, err error) {
	if pool == "" {
		pool = m.volumes.Pool(b.GetPool())
	}
	q.VolumeSpec = catalog.VolumeSpec{Name: name, Pool: pool, Geometry: placement.Geometry{
		Size: b.GetSize(), ChunkSize: b.GetChunkSize(), StripeUnit: b.GetStripeUnit(), StripeCount: b.GetStripeCount(), LogicalBlock: b.GetLogicalBlock(),
	}}
	q.DataBytes = min(b.GetDataBytes(), b.GetSize())
	if identity {
		q.NAA, err = identityOf(b)
		q.Identity = diskid.Stored(b.GetIdentity())
	}
	return q, err
}

// snapshot returns a volume's ready snapshot from a cut, or nil. The caller holds the turn or the lock.
func (m *Manager) snapshot(id layout.VolumeID, cut uint64) *snapshots.Record {
	for _, r := range m.o.Catalog.Snapshots.Records(id) {
		if r.Cut == cut && r.State == snapshots.Ready {
			return r
		}
	}
	return nil
}

// versionOf returns a snapshot of a volume with its placement.
func versionOf(v *catalog.VolumeRecord, r *snapshots.Record) snapshots.Version {
	return snapshots.Version{Cut: r.Cut, Map: r.Map(&snapshots.Volume{Map: v.Content().Map})}
}

// spec returns the work of a claim, for both kinds of jobs.
func (m *Manager) spec(_ context.Context, c jobs.Claim) (*metav1.WorkSpec, error) {
	m.w.RLock()
	defer m.w.RUnlock()

	p := decode[part](c.Job.Parts[c.Part].Data)
	v, err := m.written(c.Job, c.Part)
	if err != nil {
		return nil, err
	}
	if j := m.o.Jobs.Job(c.Job.ID); j == nil || j.Outcome != "" {
		return nil, apierr.New(apierr.Precondition, "the job has ended")
	}

	w := &metav1.RestoreWork{Backup: p.Backup.Message(), Volume: direct.VersionMessage(v.Content().Map, 0)}
	w.SkipDamage = c.Job.SkipDamage
	if c.Step == metav1.WorkStep_WORK_STEP_SLICE {
		if err := m.checkSpace(&c); err != nil {
			return nil, err
		}
		w.Grant = m.o.Catalog.Clones.Imports.NextGrant(v.ID, v.Access).Message()
	}

	// The job cannot continue without Current, which says what the volume held before it. Base only saves work.
	if p.Current != 0 {
		r := m.snapshot(v.ID, p.Current)
		if r == nil {
			return nil, apierr.New(apierr.Precondition, "a snapshot of volume %q was deleted during the job", v.Name)
		}
		w.Current = direct.VersionMessage(versionOf(v, r).Map, r.Cut)
	}
	if r := m.snapshot(v.ID, p.Base); r != nil {
		w.Base, w.BaseBackup = direct.VersionMessage(versionOf(v, r).Map, r.Cut), p.BaseBackup.Message()
	}
	return backups.AsOf(decode[progress](c.Job.Data).AsOfUnixMs, &metav1.WorkSpec{Work: &metav1.WorkSpec_Restore{Restore: w}}), nil
}

// checkSpace returns an error from jobs.Wait if the rest of a job does not fit. The caller holds the lock.
func (m *Manager) checkSpace(c *jobs.Claim) error {
	var volumes []*catalog.VolumeRecord
	for i := range c.Job.Parts {
		v, err := m.written(c.Job, i)
		if err != nil {
			return err
		}
		volumes = append(volumes, v)
	}
	err := m.o.Catalog.JobSpace.CheckInbound(volumes, c.Retry)
	if err == nil {
		return nil
	}

	w := catalog.SpaceWait{Job: c.Job.Kind, Cause: err.Error(), Cancel: action.BackupCancel.With(c.Job.ID)}
	if c.Job.Kind == kindStandby { // it would start another job
		w.Cancel = action.StandbyDelete.With(nameList(volumes))
	}
	m.o.Catalog.JobSpace.NoteWait(volumes[0].ID, w)
	return jobs.Wait("%v. Free some space (%s), or cancel it (%s)", err, action.Space.Plain(), w.Cancel.Plain())
}

// written returns the volume of a job's part, or an *apierr.Error if it may lack some of the job's writes. The caller
// holds the turn or the lock.
func (m *Manager) written(j *jobs.Job, i int) (*catalog.VolumeRecord, error) {
	switch v := m.volumes.Get(j.Parts[i].VolumeID); {
	case v == nil || v.Trash != nil || v.Clone.Inbound.Kind == "":
		return nil, apierr.New(apierr.Precondition, "volume %q was deleted", j.Parts[i].Volume)
	case v.Salvage.Number != decode[part](j.Parts[i].Data).Salvage:
		return nil, apierr.New(apierr.Precondition, "a salvage may have lost some of the data that was written to volume %q", v.Name)
	default:
		return v, nil
	}
}

// allWritten is written for all parts. It returns an error from jobs.Wait while a volume is being salvaged.
func (m *Manager) allWritten(j *jobs.Job) (all []*catalog.VolumeRecord, err error) {
	for i := range j.Parts {
		v, err := m.written(j, i)
		if err != nil {
			return nil, err
		}
		if err := m.o.Catalog.Admit(v, catalog.OpReceive); err != nil {
			return nil, jobs.Wait("%v", err)
		}
		all = append(all, v)
	}
	return all, nil
}

// fenceWrites fences the volumes of a job whose writes are done, and returns them.
func (m *Manager) fenceWrites(ctx context.Context, j *jobs.Job) (all []*catalog.VolumeRecord, err error) {
	err = m.update(ctx, func(x *metastore.Tx) error {
		p := decode[progress](m.o.Jobs.Job(j.ID).Data)
		if all, err = m.allWritten(j); err != nil || p.WritesFenced {
			return err
		}

		for _, v := range all {
			m.volumes.Fence(x, v)
		}
		p.WritesFenced = true
		return m.o.Jobs.Change(x, j.ID, func(j *jobs.Job) { j.Data = encode(p) })
	})
	if err != nil {
		return nil, err
	}
	return m.fenced(ctx, all)
}

// fenced waits briefly until all copysets have confirmed the access generations of some volumes, and returns their
// current records. Otherwise it returns an error from jobs.Wait.
func (m *Manager) fenced(ctx context.Context, volumes []*catalog.VolumeRecord) (now []*catalog.VolumeRecord, err error) {
	for _, v := range volumes {
		if _, err := m.o.Catalog.Access.AwaitRaised(ctx, v.ID); err != nil {
			return nil, err
		}
		m.w.RLock()
		next := m.volumes.Get(v.ID)
		m.w.RUnlock()
		switch {
		case next == nil:
			return nil, apierr.New(apierr.Precondition, "volume %q was deleted", v.Name)
		case len(next.Pending) > 0:
			return nil, jobs.Wait("copyset %d of volume %q is not responding, see ashlar copyset show %[1]d", next.Pending[0], v.Name)
		}
		now = append(now, next)
	}
	return now, nil
}

// flagComplete stores in the copysets that volumes have their final content.
func (m *Manager) flagComplete(ctx context.Context, volumes []*catalog.VolumeRecord) error {
	flag := snapshots.InboundFlag{Complete: true}
	err := m.update(ctx, func(x *metastore.Tx) error {
		flag.Number = m.o.Catalog.Snapshots.Number(x)
		return nil
	})
	if err != nil {
		return err
	}
	return m.storeFlag(ctx, volumes, flag)
}

// storeFlag stores an inbound flag in all copysets of some volumes.
func (m *Manager) storeFlag(ctx context.Context, volumes []*catalog.VolumeRecord, flag snapshots.InboundFlag) error {
	return each(ctx, volumes, func(ctx context.Context, v *catalog.VolumeRecord) error { return m.volumes.StoreFlag(ctx, v, flag) })
}

// recordOrigin records the backup from which a volume continues, and the snapshot with that content, if any.
func (m *Manager) recordOrigin(x *metastore.Tx, repository string, id layout.VolumeID, backup backups.Ref, cut uint64) {
	if r, err := m.o.Jobs.Repositories.Find(repository); err == nil { // a repository that was removed needs no base
		m.o.Backups.RecordOrigin(x, id, backups.Match{Repository: r.ID, Backup: backup, Cut: cut})
	}
}

// each calls f for some volumes concurrently. It turns an error into one from jobs.Wait, because f fails only if a copyset
// does not respond.
func each(ctx context.Context, volumes []*catalog.VolumeRecord, f func(context.Context, *catalog.VolumeRecord) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(volumesAtOnce)
	for _, v := range volumes {
		g.Go(func() error {
			if err := f(ctx, v); err != nil {
				return jobs.Wait("volume %q: %v", v.Name, err)
			}
			return nil
		})
	}
	return g.Wait()
}
