package backups

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// volumesMax is the maximum number of volumes in a backup.
	volumesMax = 64
	// queuedMax limits the unfinished backups of a volume to one repository.
	queuedMax = 4
	// retryWait is how long the snapshot of a call that has timed out is kept for its retry.
	retryWait = 30 * time.Second
)

// CreateRequest asks for a backup. Its fields are as in metav1.CreateBackupRequest.
type CreateRequest struct {
	Volumes              []string
	Repository, Snapshot string
	Full                 bool
	// Call identifies the call. It may be empty.
	Call string
}

// attempts tracks a call between its snapshot and its job. The lock guards its fields.
type attempts struct {
	running int
	// until is when a retry is no longer expected.
	until time.Time
}

// Create starts a backup, and returns its job.
func (b *Backups) Create(ctx context.Context, q CreateRequest) (*metav1.Job, error) {
	if j := b.retried(q.Call); j != nil {
		return j, nil
	}
	repository, err := b.o.Jobs.Repositories.FindWritable(q.Repository)
	if err != nil {
		return nil, err
	}
	q.Repository = repository.Name
	q.Call = cmp.Or(q.Call, rand.Text())
	b.mu.RLock()
	_, err = b.admit(&q)
	b.mu.RUnlock()
	if err != nil {
		return nil, err
	}
	if err := b.awaitScanned(ctx, q.Repository); err != nil {
		return nil, err
	}
	if q.Snapshot == "" {
		end, err := b.beginAttempt(ctx, q.Call)
		if err != nil {
			return nil, err
		}
		defer end()
		if q.Snapshot, err = b.takeSnapshot(ctx, &q); err != nil {
			return nil, err
		}
	}
	return b.startCall(ctx, q.Call, func(x *metastore.Tx) (*jobs.Job, error) {
		volumes, err := b.admit(&q)
		if err != nil {
			return nil, err
		}
		cut, err := b.commonCut(volumes, q.Snapshot)
		if err != nil {
			return nil, err
		}
		for _, v := range volumes {
			if _, err := b.readable(layout.Base{Volume: v.ID, Version: cut}, v.Name); err != nil {
				return nil, err
			}
		}
		return b.startBackup(x, q.Repository, volumes, cut, backupJob{Full: q.Full}, q.Call)
	})
}

// retried returns the job that an earlier attempt of a call has started, or nil.
func (b *Backups) retried(call string) *metav1.Job {
	if call == "" {
		return nil
	}
	return b.o.Jobs.ByCall(call)
}

// startCall runs the transaction that starts the job of a call, unless an earlier attempt has done so.
func (b *Backups) startCall(ctx context.Context, call string, start func(*metastore.Tx) (*jobs.Job, error)) (out *metav1.Job, err error) {
	var j *jobs.Job
	err = b.update(ctx, func(x *metastore.Tx) (err error) {
		out = b.retried(call)
		if out == nil {
			j, err = start(x)
		}
		return err
	})
	if err != nil || out != nil {
		return out, err
	}
	return b.o.Jobs.Show(j.ID)
}

// admit checks that volumes can be backed up, and returns them sorted by name. The caller holds the turn or the lock.
func (b *Backups) admit(q *CreateRequest) (volumes []*catalog.VolumeRecord, err error) {
	switch n := len(q.Volumes); {
	case n == 0:
		return nil, apierr.New(apierr.Invalid, "the volume name is missing")
	case n > volumesMax:
		return nil, apierr.New(apierr.Exhausted, "%d volumes were specified, but the limit per backup is %d: split them into several groups", n, volumesMax)
	}
	running := b.backupJobs()
	for _, name := range slices.Sorted(slices.Values(q.Volumes)) {
		v, err := b.o.Catalog.Volumes.Named(name)
		if err != nil {
			return nil, err
		}
		if slices.Contains(volumes, v) {
			return nil, apierr.New(apierr.Invalid, "volume %q is specified twice", v.Name)
		}
		if err := b.o.Catalog.Admit(v, catalog.OpBackup); err != nil {
			return nil, err
		}
		if queued := running[jobs.FamilyKey(q.Repository, Family(v))]; len(queued) >= queuedMax {
			return nil, apierr.New(apierr.Exhausted, "volume %q already has %d unfinished backups to repository %q: wait for job %d, or cancel some (see ashlar backup jobs)",
				name, len(queued), q.Repository, queued[0].ID)
		}
		volumes = append(volumes, v)
	}
	slices.SortFunc(volumes, func(a, b *catalog.VolumeRecord) int { return cmp.Compare(a.Name, b.Name) })
	return volumes, b.checkLimit(volumes)
}

// checkLimit returns an error if the cluster has no room for another backup of volumes.
func (b *Backups) checkLimit(volumes []*catalog.VolumeRecord) error {
	n := 0
	for _, l := range b.mu.lists {
		n += l.listed
	}
	if n+len(volumes) > backupsMax {
		return apierr.New(apierr.Exhausted, "the cluster has %d volume backups, and the limit is %d: delete some (see ashlar backup list), or lower --keep-backups in schedules",
			n, backupsMax)
	}
	return b.checkShares(volumes, n)
}

// backupJobs returns the unfinished backup jobs by the keys of their parts.
func (b *Backups) backupJobs() map[string][]*jobs.Job {
	out := map[string][]*jobs.Job{}
	for _, j := range b.o.Jobs.Jobs() {
		for _, p := range j.Parts {
			if j.Kind == kindBackup {
				out[p.Key] = append(out[p.Key], j)
			}
		}
	}
	return out
}

// beginAttempt protects the snapshot of a call until end is called or, if ctx is done by then, until a retry is overdue.
func (b *Backups) beginAttempt(ctx context.Context, call string) (end func(), err error) {
	var a *attempts
	err = b.update(ctx, func(x *metastore.Tx) error {
		x.Apply(func() {
			a = cmp.Or(b.mu.starting[call], &attempts{})
			a.running++
			b.mu.starting[call] = a
		})
		return nil
	})
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		a.running--
		if ctx.Err() != nil {
			a.until = b.o.Now().Add(retryWait)
		}
		b.wake()
	}, err
}

// expireAttempts ends the protection of the calls that are over.
func (b *Backups) expireAttempts(ctx context.Context) error {
	return b.update(ctx, func(x *metastore.Tx) error {
		x.Apply(func() {
			for call, a := range b.mu.starting {
				if a.running == 0 && !b.o.Now().Before(a.until) {
					delete(b.mu.starting, call)
				}
			}
		})
		return nil
	})
}

// takeSnapshot takes the snapshot of a call, or finds that of an earlier attempt, and returns its name. The change that
// belongs to the call is the start of the job, not the snapshot.
func (b *Backups) takeSnapshot(ctx context.Context, q *CreateRequest) (string, error) {
	name, taken := b.snapshotName(q)
	if taken {
		return name, nil
	}
	all, err := b.o.Catalog.Snapshots.Create(metastore.Bookkeeping(ctx),
		&snapshots.CreateRequest{Volumes: q.Volumes, Name: name, Call: q.Call, ForBackup: true})
	if err != nil {
		return "", err
	}
	return all[0].Records[0].Name, nil
}

// snapshotName returns the name of the snapshot that a call has taken, or else a name for it.
func (b *Backups) snapshotName(q *CreateRequest) (name string, taken bool) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	if v, err := b.o.Catalog.Volumes.Named(q.Volumes[0]); err == nil {
		for _, r := range b.o.Catalog.Snapshots.Records(v.ID) {
			if r.Request == q.Call && r.State == snapshots.Ready {
				return r.Name, true
			}
		}
	}
	var suffix [2]byte          // several calls may arrive within a second
	_, _ = rand.Read(suffix[:]) // never fails
	return fmt.Sprintf("backup-%s-%x", b.o.Now().UTC().Format("20060102-150405"), suffix), false
}

// commonCut returns the cut of the named snapshot of volumes. The caller holds the turn.
func (b *Backups) commonCut(volumes []*catalog.VolumeRecord, name string) (cut uint64, err error) {
	for _, v := range volumes {
		records := b.o.Catalog.Snapshots.Records(v.ID)
		i := slices.IndexFunc(records, func(r *snapshots.Record) bool { return r.Name == name && r.State != snapshots.Deleting })
		switch {
		case i < 0:
			return 0, apierr.New(apierr.NotFound, "there is no snapshot %s@%s: see ashlar volume snapshot list %[1]s", v.Name, name)
		case records[i].State != snapshots.Ready:
			return 0, apierr.New(apierr.Precondition, "snapshot %s@%s is not ready: see ashlar volume snapshot list %[1]s", v.Name, name)
		case cut != 0 && records[i].Cut != cut:
			return 0, apierr.New(apierr.Precondition, "snapshots %s@%s and %s@%[2]s were not taken together, so their backup would not be consistent: "+
				"back them up separately, or omit the snapshot to take a new one", volumes[0].Name, name, v.Name)
		}
		cut = records[i].Cut
	}
	return cut, nil
}

// startBackup adds the job that backs up a cut of volumes to x. The volumes are sorted by name.
func (b *Backups) startBackup(x *metastore.Tx, repository string, volumes []*catalog.VolumeRecord, cut uint64, d backupJob, call string) (*jobs.Job, error) {
	j := jobs.Job{Kind: kindBackup, Repository: repository, Backup: b.o.Jobs.NewBackupID(x), Call: call}
	maybeOlder := b.maybeOlder(volumes, cut)
	for _, v := range volumes {
		r := b.snapshot(layout.Base{Volume: v.ID, Version: cut})
		origin, _ := b.Origin(v.ID)
		j.Parts = append(j.Parts, jobs.Part{Volume: v.Name, VolumeID: v.ID, Key: jobs.FamilyKey(repository, Family(v))})
		d.Parts = append(d.Parts, backupPart{member: member{
			Volume: v.Name, Family: Family(v), Snapshot: r.Name, Size: uint64(r.Size), LogicalBlock: v.LogicalBlock, ChunkSize: v.ChunkSize,
			StripeUnit: v.StripeUnit, StripeCount: v.StripeCount, Pool: v.Pool, TakenUnixMs: r.CreatedUnixMs, Origin: origin.Backup, Source: r.Version(),
			Sequence: cut, MaybeOlder: maybeOlder, Identity: v.Identity,
		}})
	}
	j.Data = encode(d)
	b.noteSalvages(x, volumes, j.Backup)
	started, err := b.o.Jobs.Start(x, j)
	if err == nil {
		x.Apply(func() { b.setReadsLocked(started.ID, nil, d.Parts) })
	}
	return started, err
}
