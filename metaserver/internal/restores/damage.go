package restores

import (
	"context"
	"errors"
	"fmt"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// damagedShown limits the volumes that a text about damage names.
const damagedShown = 4

func isDamage(d *metav1.BackupDamage) bool { return d != nil }

// reportDamage records the damage that a job has found, if any. It adds up to 65 changes to x.
func (m *Manager) reportDamage(x *metastore.Tx, j *jobs.Job) {
	var refs []backups.Ref
	for _, p := range j.Parts {
		refs = append(refs, decode[part](p.Data).Backup)
	}
	m.o.Backups.ReportDamage(x, j.Repository, refs, m.o.Jobs.Findings(j).Damage)
}

// endDamaged ends a restore that has found damage. It keeps the intact volumes and, with ZeroLost, those whose lost ranges are
// all known.
func (m *Manager) endDamaged(ctx context.Context, j *jobs.Job, found jobs.Findings) error {
	err := m.update(ctx, func(x *metastore.Tx) error {
		m.reportDamage(x, j)
		return nil
	})
	if err != nil {
		return err
	}
	if j.Failure != metav1.FailureKind_FAILURE_KIND_DAMAGED || !found.Finished {
		return m.abandon(ctx, j)
	}

	kept, dropped, zeroed := divide(j, found)
	// The others are deleted first, because a metadata restore takes one usable volume as proof that all are complete.
	err = m.update(ctx, func(x *metastore.Tx) error {
		left, _, err := m.leftOf(dropped)
		for _, v := range left {
			if err := m.volumes.Discard(x, v); err != nil {
				return jobs.Wait("%v", err)
			}
		}
		if err == nil && len(kept.Parts) == 0 {
			m.o.Jobs.Revise(x, j.ID, kept.Failure, kept.Error)
			m.o.Jobs.Close(x, j.ID)
		}
		return err
	})
	if err != nil || len(kept.Parts) == 0 {
		return err
	}

	err = m.complete(ctx, kept)
	if why := new(apierr.Error); errors.As(err, &why) {
		err = m.update(ctx, func(x *metastore.Tx) error {
			m.o.Jobs.Revise(x, j.ID, metav1.FailureKind_FAILURE_KIND_UNSPECIFIED, why.Text)
			return nil
		})
		if err != nil {
			return err
		}
		return m.abandon(ctx, j)
	}

	if err == nil && len(zeroed) > 0 {
		m.o.Record(events.Event{
			Kind: events.Backup, Action: "zeroed", Severity: events.Warning, Subject: j.Repository,
			Text: fmt.Sprintf("The restore of backup %s has left zeroes in place of damaged data: %s. For the ranges, see ashlar backup wait %d.",
				j.Backup, format.Few(zeroed, damagedShown), j.ID),
		})
	}
	return err
}

// divide returns copies of a job with the parts to keep and to delete, and describes the losses of the former. kept has
// the error with which the job is to end.
func divide(j *jobs.Job, found jobs.Findings) (kept, dropped *jobs.Job, zeroed []string) {
	kept = new(*j)
	kept.Parts = nil
	dropped = new(*kept)
	var lost, names []string
	var cause, remedy string
	for i, p := range j.Parts {
		d := found.Damage[i]
		amount := format.SizeWithUnit(d.GetLostBytes()) + " of " + p.Volume
		canZero := j.ZeroLost && !d.GetStopped()
		if d == nil || canZero {
			kept.Parts = append(kept.Parts, p)
			names = append(names, p.Volume)
			if d != nil {
				zeroed = append(zeroed, amount)
			}
			continue
		}

		if d.GetStopped() {
			amount = "an unknown part of " + p.Volume
		}
		dropped.Parts = append(dropped.Parts, p)
		lost = append(lost, amount)
		cause = d.GetCause()
		remedy = remedyFor(d)
	}

	if len(lost) == 0 {
		kept.Failure = metav1.FailureKind_FAILURE_KIND_UNSPECIFIED
		kept.Error = ""
		return kept, dropped, zeroed
	}
	text := []string{fmt.Sprintf("%s cannot be read from the backup (%s)", format.Few(lost, damagedShown), cause)}
	if len(names) > 0 {
		text = append(text, "These volumes were restored: "+format.Few(names, damagedShown))
	}
	kept.Error = strings.Join(append(text, remedy), ". ")
	return kept, dropped, zeroed
}

// remedyFor says how to get the data of a volume that a restore has not kept.
func remedyFor(d *metav1.BackupDamage) string {
	switch {
	case !d.GetStopped():
		return "To restore the rest, with zeroes in place of the lost ranges, add --zero-lost"
	case len(d.GetSlices()) == 0 && !d.GetAllSlices(): // the plan has failed
		return "No other backup needs this manifest: restore another one (see ashlar backup list)"
	}
	return "The restore has stopped at the damage. To get the rest, use ashlar backup extract --zero-lost"
}
