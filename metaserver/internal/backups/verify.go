package backups

import (
	"context"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// verifyJob is the data of a verify job.
type verifyJob struct {
	Data bool `json:"data,omitempty"`
	// Backups are in the order of the job's parts.
	Backups []Ref `json:"backups"`
}

// Verify starts to check a backup, and returns the job. With data, all data is downloaded.
func (b *Backups) Verify(ctx context.Context, sel *metav1.BackupSelector, data bool, call string) (*metav1.Job, error) {
	if j := b.retried(call); j != nil {
		return j, nil
	}
	found, err := b.Resolve(ctx, sel)
	if err != nil {
		return nil, err
	}
	j := jobs.Job{Kind: kindVerify, Repository: found[0].GetRepository(), Backup: found[0].GetRef().GetId(), Call: call}
	d := verifyJob{Data: data}
	for _, m := range found {
		j.Parts, d.Backups = append(j.Parts, jobs.Part{Volume: m.GetVolume()}), append(d.Backups, RefOf(m.GetRef()))
	}
	j.Data = encode(d)
	return b.startCall(ctx, call, func(x *metastore.Tx) (*jobs.Job, error) { return b.o.Jobs.Start(x, j) })
}

func (b *Backups) verifySpec(_ context.Context, c jobs.Claim) (*metav1.WorkSpec, error) {
	d, err := decode[verifyJob](c.Job)
	if err != nil {
		return nil, err
	}
	return &metav1.WorkSpec{Work: &metav1.WorkSpec_Verify{Verify: &metav1.VerifyWork{Backup: d.Backups[c.Part].Message(), Data: d.Data}}}, nil
}

// endVerify records what a job has found. Only a check of all data clears an earlier finding.
func (b *Backups) endVerify(ctx context.Context, j *jobs.Job, _ []*metav1.WorkResult) error {
	d, err := decode[verifyJob](j)
	if err != nil {
		return err
	}
	return b.update(ctx, func(x *metastore.Tx) error {
		if b.o.Jobs.Job(j.ID) == nil {
			return nil
		}
		found := b.o.Jobs.Findings(j).Damage
		switch r := b.own(j.Repository, d.Backups[0]); {
		case slices.ContainsFunc(found, isDamage):
			b.ReportDamage(x, j.Repository, d.Backups, found)
		case j.Outcome == jobs.Failed && !j.Restored:
			b.record(x, j.Repository, "failed", events.Warning, "Backup %s in repository %s could not be verified: %s.", j.Backup, j.Repository, j.Error)
			if r != nil && j.Failure == metav1.FailureKind_FAILURE_KIND_GONE { // the list is out of date
				x.Apply(func() { b.joinScan(j.Repository, false, false) })
			}
		case j.Outcome == jobs.Done && r != nil:
			r = r.clone()
			for _, ref := range d.Backups {
				if m := r.member(ref.Family); d.Data || m.Damage == "" {
					if m.Damage != "" { // the objects are back, perhaps for other backups too
						b.suspect(x, j.Repository, ref.Family, nil)
					}
					m.VerifiedUnixMs = b.o.Now().UnixMilli()
					m.Damage = ""
					m.ManifestMissing = false
				}
			}
			b.put(x, r)
		}
		b.o.Jobs.Close(x, j.ID)
		return nil
	})
}

// own returns the listed backup that ref belongs to, or nil.
func (b *Backups) own(repository string, ref Ref) *backup {
	if r := b.list(repository).backups[ref.ID]; r != nil && r.State == listed && ref.Cluster == b.cluster && r.member(ref.Family) != nil {
		return r
	}
	return nil
}
