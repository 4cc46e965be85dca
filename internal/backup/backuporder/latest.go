// Package backuporder decides which backup of a volume is the latest, for the metaserver and for the commands that read a
// repository without a cluster.
//
// Only the backups of one cluster have an order. After a failover or a drill, several clusters have backups of one volume,
// and each may have writes that the others lack. No id or time shows which history is wanted, so the user has to choose.
//
// Within a cluster, the order rests on two counters, and on no clock:
//
//  1. A backup has data at least as new as all backups of its volumes with a lower id, unless it is marked MaybeOlder.
//  2. A marked backup is placed among those by Sequence, the number of its snapshot.
//
// The mark lets a reader stop at the newest manifest. It also keeps the order if all machines of a cluster were reset
// together, so that none remembers the highest number.
//
// Backups that were stored without them are ordered by their times.
package backuporder

import (
	"cmp"
	"slices"
)

// Age has what decides which of two backups of one cluster has the newer data.
type Age struct {
	ID         string
	Sequence   uint64
	MaybeOlder bool
	// Scheduled and TakenUnixMs matter only where a backup has no Sequence.
	Scheduled   bool
	TakenUnixMs int64
}

// InOrder reports whether no backup with a lower id has newer data.
func (a Age) InOrder() bool {
	if a.Sequence != 0 {
		return !a.MaybeOlder
	}
	started, _, ok := ParseID(a.ID)
	return !ok || a.Scheduled || started.UnixMilli() <= a.TakenUnixMs
}

// Compare returns a positive number if a has newer data than b, a negative one if it has older data, and 0 if both are of
// one snapshot.
func Compare(a, b Age) int {
	switch {
	case a.ID < b.ID:
		return -Compare(b, a)
	case a.ID == b.ID, a.Sequence != 0 && a.Sequence == b.Sequence:
		return 0
	case a.Sequence != 0 && !a.MaybeOlder:
		return 1
	case a.Sequence != 0 && b.Sequence != 0:
		return cmp.Compare(a.Sequence, b.Sequence)
	}
	return cmp.Compare(a.TakenUnixMs, b.TakenUnixMs)
}

// Latest returns the backup with the newest data, or the zero T. The backups are of one cluster, and sorted by id. Of
// several backups of one snapshot, it returns the last.
func Latest[T any](sorted []T, age func(T) Age) (best T) {
	for i, b := range slices.Backward(sorted) {
		if i == len(sorted)-1 || Compare(age(b), age(best)) > 0 {
			best = b
		}
		if age(b).InOrder() {
			break
		}
	}
	return best
}
