package recovery

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/backuporder"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
)

const (
	// deletionsSpan is the longest pause between deletions that are taken to belong together.
	deletionsSpan = time.Hour
	// searchWait bounds the reading of earlier descriptions.
	searchWait = 8 * time.Second
)

// onlyDeleted reports whether the source has no backup of a volume that still existed.
func (s *source) onlyDeleted() bool {
	return !slices.ContainsFunc(s.candidates(), func(c candidate) bool { return !c.deleted && s.latest[c.Family] != nil })
}

// size counts what a recovery would recreate.
func (d *description) size() int {
	n := len(d.Volumes) + len(d.Schedules)
	for _, t := range d.Targets {
		n += 1 + len(t.LUNs) + len(t.Initiators)
	}
	return n
}

// explainNothing adds advice to the error of a recovery that has found no cluster, if one has been emptied, or the bucket.
func (r *reader) explainNothing(ctx context.Context, cause error, prefix string, documents []*metav1.Document) error {
	lines := append([]string{cause.Error()}, r.adviseVersions(ctx, prefix, documents)...)
	for _, doc := range documents {
		d, err := decodeDescription(doc.GetContent())
		if err != nil || len(d.Volumes) > 0 || !strings.HasPrefix(doc.GetCluster(), prefix) {
			continue
		}
		if advice := r.adviseAsOf(ctx, doc.GetCluster()); advice != "" && !slices.Contains(lines, advice) {
			lines = append(lines, advice)
		}
	}
	return apierr.New(apierr.NotFound, "%s", strings.Join(lines, "\n"))
}

// adviseAsOf returns a sentence with the time just before a cluster's volumes or backups were deleted. It is empty if
// there is no sign of that.
func (r *reader) adviseAsOf(ctx context.Context, cluster string) string {
	now := cmp.Or(r.asOf, time.Now().Add(time.Second).UnixMilli())
	work := &metav1.AsOfWork{UnixMs: now, Work: &metav1.AsOfWork_Deletions{Deletions: &metav1.ScanWork{Cluster: cluster}}}
	deletions, err := r.ask(ctx, &metav1.WorkSpec{Work: &metav1.WorkSpec_AsOf{AsOf: work}})
	if err != nil {
		return ""
	}
	start, finished := r.startOfShrinking(ctx, cluster, now)
	if !finished {
		return "To recover what was deleted, add --as-of with a time before the deletions."
	}
	for i, unixMs := range slices.Backward(deletions.GetDeletedUnixMs()) {
		t := time.UnixMilli(unixMs)
		if i < len(deletions.GetDeletedUnixMs())-1 && start.Sub(t) > deletionsSpan {
			break
		}
		if start.IsZero() || t.Before(start) {
			start = t
		}
	}
	if start.IsZero() {
		return strings.Join(deletions.GetNotes(), " ")
	}
	return "Volumes or backups were deleted. For the state just before that, run: " + r.command(cluster, start)
}

func (r *reader) command(cluster string, asOf time.Time) string {
	command := "ashlar cluster recover --cluster " + cluster + " --as-of " + backups.TimeArgument(asOf)
	if r.repository != "" {
		command += " --repository " + r.repository
	}
	return command
}

// adviseVersions returns a sentence for each cluster whose descriptions are not among the present ones, but behind delete
// markers, and one if objects may have been overwritten.
func (r *reader) adviseVersions(ctx context.Context, prefix string, present []*metav1.Document) (lines []string) {
	if len(r.warnings) > 0 {
		lines = append(lines, "Some objects are damaged. If they were overwritten in a bucket with versioning, use --as-of with a time before that.")
	}
	if r.asOf != 0 {
		return lines
	}
	now := time.Now()
	kept, err := r.ask(ctx, backups.AsOf(now.UnixMilli(), getDescriptions("")))
	if err != nil {
		return lines
	}
	for _, doc := range kept.GetDocuments() {
		cluster := doc.GetCluster()
		d, err := decodeDescription(doc.GetContent())
		isPresent := slices.ContainsFunc(present, func(other *metav1.Document) bool { return other.GetCluster() == cluster })
		switch {
		case err != nil || isPresent || !strings.HasPrefix(cluster, prefix):
		case len(d.Volumes) > 0:
			lines = append(lines, "Objects were deleted from the bucket, which has kept them. For the last state, run: "+r.command(cluster, now))
		default:
			if advice := r.adviseAsOf(ctx, cluster); advice != "" {
				lines = append(lines, advice)
			}
		}
	}
	return lines
}

// startOfShrinking returns the time of the description that followed a cluster's fullest recent one, or the zero time if
// that is the newest. finished is false if the search was cut short before it had found one with volumes.
func (r *reader) startOfShrinking(ctx context.Context, cluster string, unixMs int64) (start time.Time, finished bool) {
	ctx, cancel := context.WithTimeout(ctx, searchWait)
	defer cancel()
	fullest := 0
	newest := time.UnixMilli(unixMs)
	var following time.Time
	for {
		result, err := r.ask(ctx, backups.AsOf(unixMs, getDescriptions(cluster)))
		if err != nil || len(result.GetDocuments()) == 0 {
			return start, err == nil || fullest > 0
		}
		doc := result.GetDocuments()[0]
		stored, _, ok := backuporder.ParseID(doc.GetId())
		if !ok || stored.UnixMilli() >= unixMs {
			return start, true
		}
		if d, err := decodeDescription(doc.GetContent()); err == nil && len(d.Volumes) > 0 && d.size() > fullest {
			fullest = d.size()
			start = following
		}
		if fullest > 0 && cmp.Or(start, newest).Sub(stored) > deletionsSpan {
			return start, true
		}
		following = stored
		unixMs = stored.UnixMilli()
	}
}
