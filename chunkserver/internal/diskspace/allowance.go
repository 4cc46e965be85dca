package diskspace

import "github.com/ashlar-storage/ashlar/storage/layout"

// A file system that deletes files first writes its journal, often to blocks that were never written. So after growth
// has stopped, each volume has an allowance from the margin. A leader counts what the volume has taken, and accepts more
// while that stays within a fraction of what the disk has left. The fraction shrinks with the space, so a volume that
// keeps growing leaves most of it to others.
//
// A volume has separate counts for large writes, small writes, and compare and writes. Its data thus does not use up
// what its journal or its locks need. Large writes count from one margin before growth stops, so the volumes that have
// filled the disk get no more of them.

const (
	// volumeFraction is the inverse of that fraction.
	volumeFraction = 4
	// largeMin is the size of a large write, in bytes.
	largeMin = 256 << 10
)

// account names one of a volume's counts.
type account struct {
	volume      layout.VolumeID
	lock, large bool
}

func accountOf(w *Write) account {
	return account{volume: w.Chunk.Volume, lock: w.Kind == Lock, large: w.Kind != Lock && w.Bytes >= largeMin}
}

// allowanceVerdict decides about a write's growth on a disk that is not Open.
func (x *share) allowanceVerdict(w *Write) Verdict {
	total := x.grown[accountOf(w)] + w.Growth
	switch {
	case w.Kind == Lock && total <= x.Margin.Locks/2: // even if the allowances are gone
		return Open
	case w.Kind == Bulk || total > x.Margin.VolumeGrowth:
		return x.Verdict
	case w.Kind != Lock && x.Margin.Growth <= 0:
		return Low
	}
	return Open
}

// countGrowth adds the growth of an accepted write to its volume's count.
func (x *share) countGrowth(w *Write) {
	a := accountOf(w)
	if w.Growth == 0 || x.Verdict == Open && !a.large {
		return
	}
	if x.grown == nil {
		x.grown = map[account]int64{}
	}
	x.grown[a] += w.Growth
}

// resetCounts drops the counts that a new report makes obsolete.
func (x *share) resetCounts() {
	if x.Verdict != Open {
		return
	}
	for a := range x.grown {
		if !a.large || !x.Margin.used() {
			delete(x.grown, a)
		}
	}
}
