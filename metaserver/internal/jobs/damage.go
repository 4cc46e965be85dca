package jobs

import (
	"cmp"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
)

// Damage does not stop a Sliced job. The step counts as finished, and the job fails when all its steps are. Only End can
// then accept a part of the result, with Revise.
//
// Such a step is stored under a key of its own, which begins with damagedPrefix.

// Limits of the damage of a part.
const damagedSlicesMax, lostRangesMax, spansMax = 256, 64, 256

// damagedPrefix starts the name of a step that has found damage. It sorts after the other steps of its job.
// This is hidden state: see metaserver/DESIGN.md.
const damagedPrefix = "damaged-"

// recordKey returns the key for the record of a step. A plan that has slices is valid in spite of damage.
func recordKey(c *Claim, r *step) string {
	k := stepKey(c)
	if r.Damage == nil || c.Step == metav1.WorkStep_WORK_STEP_PLAN && !r.Damage.GetStopped() {
		return k
	}
	job, rest, _ := strings.Cut(k, "/")
	return job + "/" + damagedPrefix + strings.ReplaceAll(rest, "/", "-")
}

// plainKey is the reverse of recordKey.
func plainKey(k string) string {
	job, rest, ok := strings.Cut(k, "/"+damagedPrefix)
	if !ok {
		return k
	}
	return job + "/" + strings.ReplaceAll(rest, "-", "/")
}

// stoppedStep returns the record of a step that has failed on damage.
func stoppedStep(c *Claim, f *metav1.WorkFailure) *step {
	d := &metav1.BackupDamage{Cause: f.GetText(), Stopped: true}
	if c.Step == metav1.WorkStep_WORK_STEP_SLICE {
		d.Slices = []uint32{c.Slice}
	}
	return &step{Damage: d}
}

// MergeDamage returns the union of two findings, within the limits. Each may be nil, and neither is modified.
func MergeDamage(a, b *metav1.BackupDamage) *metav1.BackupDamage {
	if b == nil {
		return a
	}
	out := &metav1.BackupDamage{
		Cause:      cmp.Or(a.GetCause(), names.Clean(b.GetCause(), errorMax)),
		Slices:     slices.Compact(slices.Sorted(slices.Values(slices.Concat(a.GetSlices(), b.GetSlices())))),
		LostBytes:  a.GetLostBytes() + b.GetLostBytes(),
		LostRanges: slices.Concat(a.GetLostRanges(), b.GetLostRanges()),
		Stopped:    a.GetStopped() || b.GetStopped(),
		Backups:    mergeSpans(slices.Concat(a.GetBackups(), b.GetBackups())),
	}
	if a.GetAllSlices() || b.GetAllSlices() || len(out.GetSlices()) > damagedSlicesMax {
		out.AllSlices = true
		out.Slices = nil
	}
	slices.SortFunc(out.LostRanges, func(a, b *metav1.LostRange) int { return cmp.Compare(a.GetOffset(), b.GetOffset()) })
	out.LostRanges = out.LostRanges[:min(len(out.LostRanges), lostRangesMax)]
	return out
}

// mergeSpans joins the spans that overlap. Beyond the limit, the last one includes all that follow.
func mergeSpans(all []*metav1.BackupSpan) (out []*metav1.BackupSpan) {
	slices.SortFunc(all, func(a, b *metav1.BackupSpan) int { return cmp.Compare(a.GetFirst(), b.GetFirst()) })
	for _, s := range all {
		if n := len(out); n > 0 && (s.GetFirst() <= out[n-1].GetLast() || n == spansMax) {
			out[n-1].Last = max(out[n-1].GetLast(), s.GetLast())
		} else {
			out = append(out, &metav1.BackupSpan{First: s.GetFirst(), Last: s.GetLast()})
		}
	}
	return out
}

// slicedVerdict returns the outcome of a Sliced job whose steps are all finished.
func (s *state) slicedVerdict() verdict {
	for i := range s.parts {
		if d := s.parts[i].damage; d != nil {
			return verdict{outcome: Failed, text: d.GetCause(), failure: metav1.FailureKind_FAILURE_KIND_DAMAGED, part: i}
		}
	}
	return verdict{outcome: Done}
}

// Findings is what the steps of a job have found. Its lists have an entry for each part.
type Findings struct {
	// Damage is nil for a part without damage.
	Damage []*metav1.BackupDamage
	Plans  [][]byte
	// Finished means that all slices of the job have been done.
	Finished bool
}

// Findings returns the findings of a job that has an outcome, and is not closed. The caller must not modify them.
func (e *Engine) Findings(j *Job) Findings {
	e.mu.Lock()
	defer e.mu.Unlock()
	s := cmp.Or(e.stateLocked(j.ID), newState(j))
	f := Findings{Finished: s.sliced()}
	for i := range s.parts {
		d := s.parts[i].damage
		if d == nil && j.Failure == metav1.FailureKind_FAILURE_KIND_DAMAGED && i == j.FailedPart {
			d = &metav1.BackupDamage{Cause: j.Error, Stopped: true}
		}
		f.Damage = append(f.Damage, d)
		f.Plans = append(f.Plans, s.parts[i].plan)
	}
	return f
}

// Revise replaces the error of a job that has failed on damage, with one change. An empty one gives it the outcome Done, and
// needs Close in the same transaction.
func (e *Engine) Revise(x *metastore.Tx, id uint64, failure metav1.FailureKind, reason string) {
	j := e.current(x, id)
	if j == nil || j.Failure != metav1.FailureKind_FAILURE_KIND_DAMAGED {
		return
	}
	j.Error = names.Clean(reason, errorMax)
	j.Failure = failure
	if j.Error == "" {
		j.Outcome = Done
	}
	e.put(x, j)
}

// losses returns the data that a job has skipped.
func losses(j *Job, s *state) (out []*metav1.VolumeLoss) {
	kept := j.Outcome == Done || j.Failure == metav1.FailureKind_FAILURE_KIND_DAMAGED && s.sliced()
	for i := range s.parts {
		if d := s.parts[i].damage; d != nil && j.SkipDamage {
			out = append(out, &metav1.VolumeLoss{
				Volume: j.Parts[i].Volume, Bytes: d.GetLostBytes(), Ranges: d.GetLostRanges(), Incomplete: d.GetStopped(),
				Zeroed: kept && j.ZeroLost && !d.GetStopped(),
			})
		}
	}
	return out
}
