package repository

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/backuporder"
)

const (
	// A walk that needs older manifests goes back by spanMin, then spanGrowth times as far, and after spanMax to the start.
	spanMin    = time.Hour
	spanGrowth = 8
	spanMax    = 10 * 365 * 24 * time.Hour
	// partKeys is the number of manifests that a walk lists before it drops those that the scan does not select.
	partKeys = 20 * pageKeys
)

// manifestWalk returns the manifests of a family that a scan selects, newest first.
//
// An append-only bucket keeps a manifest and a tombstone of every backup that was ever made, and a listing starts with
// the oldest. So a walk for the newest backups lists only from some id, and goes further back if that is not enough. It
// chooses that id by where the last walk ended, and by the times in ids. A bad choice costs requests, but does not change
// the result.
type manifestWalk struct {
	r               *Repository
	cluster, family string
	spec            ScanSpec

	// from is the lowest id that the listings have covered, and span how far the next one goes back.
	from string
	span time.Duration
	// pending is listed, and not returned yet. end is the last id that was returned.
	pending []listedManifest
	end     string
	// lastID is as in ScanResult.LastIDs.
	lastID string
}

func (r *Repository) walkManifests(cluster, family string, spec ScanSpec) *manifestWalk {
	return &manifestWalk{r: r, cluster: cluster, family: family, spec: spec, from: afterAllIDs, span: spanMin}
}

// next returns up to n manifests, and none at the end.
func (w *manifestWalk) next(ctx context.Context, n int) ([]listedManifest, error) {
	for len(w.pending) == 0 && w.from != "" {
		load := w.loadOlder
		if w.spec.ID != "" {
			load = w.loadByName
		}
		if err := load(ctx); err != nil {
			return nil, err
		}
	}
	some := w.pending[:min(n, len(w.pending))]
	w.pending = w.pending[len(some):]
	if len(some) > 0 {
		w.end = some[len(some)-1].ID
	}
	return some, nil
}

// walkEnd is the cached id at which a walk has ended.
type walkEnd string

func (w *manifestWalk) cacheName() string {
	return fmt.Sprintf("%swalk %d %t", familyDir(w.cluster, w.family), w.spec.Newest, w.spec.Deleted)
}

// rememberEnd lets the next walk for as many backups start where this one has ended.
func (w *manifestWalk) rememberEnd() {
	if w.spec.Newest > 0 && w.spec.ID == "" && w.end != "" {
		w.r.remember(w.cacheName(), walkEnd(w.end), len(w.end))
	}
}

func (w *manifestWalk) loadByName(ctx context.Context) error {
	w.from = ""
	if !isID(w.spec.ID) {
		return nil
	}
	ref := Ref{w.cluster, w.family, w.spec.ID}
	exists, err := w.r.manifestMayExist(ctx, ref)
	if !exists {
		return err
	}
	err = w.r.checkNotDeleted(ctx, ref)
	deleted := errors.Is(err, ErrGone)
	if err != nil && !deleted {
		return err
	}
	if deleted == w.spec.Deleted {
		w.pending = []listedManifest{{Ref: ref}}
	}
	return nil
}

// loadOlder lowers from, and makes the selected manifests pending that this adds. It handles a long listing in parts,
// so that the deleted backups are never all in memory.
func (w *manifestWalk) loadOlder(ctx context.Context) error {
	from, list, err := w.listOlder(ctx)
	start := from
	for errors.Is(err, errLongListing) {
		keysMax := math.MaxInt
		if !errors.Is(err, errUnordered) {
			through := list[0].ID
			if err := w.add(ctx, list, start, through); err != nil {
				return err
			}
			start = through + "-" // the next possible id
			keysMax = partKeys
		}
		list, err = w.list(ctx, start, keysMax)
	}
	if err != nil {
		return err
	}
	if err := w.add(ctx, list, start, afterAllIDs); err != nil {
		return err
	}
	w.from = from
	w.lastID = max(w.lastID, from) // the tombstones that were not listed are below from
	return nil
}

// add selects among the manifests of a range of ids, which is above those that are pending.
func (w *manifestWalk) add(ctx context.Context, list []listedManifest, from, through string) error {
	s, err := w.r.readStateBetween(ctx, w.cluster, w.family, from, through)
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(l listedManifest) bool { return l.ID >= w.from || s.deleted(l.ID) != w.spec.Deleted })
	w.pending = slices.Concat(list, w.pending)
	w.lastID = max(w.lastID, s.lastID())
	return nil
}

// listOlder returns an id below w.from, and the first part of the manifests from that id.
func (w *manifestWalk) listOlder(ctx context.Context) (from string, list []listedManifest, err error) {
	if w.spec.Newest > 0 && w.from == afterAllIDs {
		return w.listNewest(ctx)
	}
	at, _, ok := backuporder.ParseID(w.from)
	if ok && w.span < spanMax {
		from = backuporder.FormatID(at.Add(-w.span), 0)
		w.span *= spanGrowth
	}
	list, err = w.list(ctx, from, partKeys)
	return from, list, err
}

// listNewest finds an id from which the manifests fit into one page, and returns it with them.
func (w *manifestWalk) listNewest(ctx context.Context) (from string, list []listedManifest, err error) {
	end, _ := cached[walkEnd](w.r, w.cacheName())
	list, err = w.list(ctx, string(end), pageKeys)
	if err == nil && len(list) == 0 && end != "" {
		end = ""
		list, err = w.list(ctx, "", pageKeys)
	}
	if !errors.Is(err, errLongListing) {
		return string(end), list, err
	}
	// This is a binary search, which first tries the last hour. There are manifests from low, and probably none from high.
	lowID := list[0].ID
	low, _, ok := backuporder.ParseID(lowID)
	high := time.Now()
	for at := high.Add(-spanMin); ok && at.Sub(low) > spanMin; at = low.Add(high.Sub(low) / 2) {
		from = backuporder.FormatID(at, 0)
		list, err = w.list(ctx, from, pageKeys)
		switch {
		case errors.Is(err, errLongListing):
			low = at
			lowID = from
		case err == nil && len(list) == 0:
			high = at
		default:
			return from, list, err
		}
	}
	list, err = w.list(ctx, lowID, partKeys)
	return lowID, list, err
}

func (w *manifestWalk) list(ctx context.Context, from string, keysMax int) ([]listedManifest, error) {
	return w.r.listManifestsFrom(ctx, w.cluster, w.family, from, keysMax)
}
