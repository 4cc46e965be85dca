// Package backuporder decides which backup of a volume is the latest, for the metaserver and for the commands that read a
// repository without a cluster.
//
// Only the backups of one cluster have an order. After a failover or a drill, several clusters have backups of one volume,
// and each may have writes that the others lack. No id or time shows which history is wanted, so the user has to choose.
package backuporder

import "slices"

// Age has what decides which of two backups of one cluster has the newer data.
type Age struct {
	ID          string
	Scheduled   bool
	TakenUnixMs int64
}

// OfEarlierSnapshot reports whether the backup was made by hand of a snapshot that already existed. A backup with a lower
// id may then have newer data.
func (a Age) OfEarlierSnapshot() bool {
	started, _, ok := ParseID(a.ID)
	return ok && !a.Scheduled && started.UnixMilli() > a.TakenUnixMs
}

// Latest returns the backup with the newest data, or the zero T. The backups are of one cluster, and sorted by id. Times are
// compared only back to the last backup that is not of an earlier snapshot, because ids keep their order when the clock goes
// back.
func Latest[T any](sorted []T, age func(T) Age) (best T) {
	for i, b := range slices.Backward(sorted) {
		if i == len(sorted)-1 || age(b).TakenUnixMs > age(best).TakenUnixMs {
			best = b
		}
		if !age(b).OfEarlierSnapshot() {
			break
		}
	}
	return best
}
