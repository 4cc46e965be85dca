package checkpoint

import (
	"cmp"
	"slices"
)

const (
	// entryCharge is what a retained entry counts for at least, in bytes. Each takes memory, however short it is.
	entryCharge = 4 << 10
	// freeShare is the inverse of the fraction of the remaining free space that retained entries may take.
	freeShare = 2
)

// Backlog is the part of a peer's log that another member of its copyset lacks.
type Backlog[P any] struct {
	Peer P
	// Entries is the number of entries, and Bytes their size, including payloads in the data file.
	Entries, Bytes int64
	// Span is the size of the shared log from the oldest of them on, in bytes.
	Span int64
	// Alternative is the most that a raft snapshot would cost instead, in bytes.
	Alternative int64
}

// Affordable splits the backlogs of a disk into those to retain and those to give up. It reorders all. most limits the
// length of the shared log and, through entryCharge, the number of entries. free is the disk's free space. Both are in bytes.
//
// The smallest backlogs come first, because they save the most for their size. Any payload may have been overwritten, so
// each counts as space that only the log holds.
func Affordable[P any](all []Backlog[P], most, free int64) (retain, giveUp []Backlog[P]) {
	slices.SortStableFunc(all, func(a, b Backlog[P]) int { return cmp.Compare(a.Bytes, b.Bytes) })
	var total Backlog[P]
	for _, b := range all {
		with := Backlog[P]{Entries: total.Entries + b.Entries, Bytes: total.Bytes + b.Bytes, Span: max(total.Span, b.Span)}
		cheaper := b.Bytes <= b.Alternative
		bounded := with.Span <= most && with.Entries <= most/entryCharge
		fits := with.Span+with.Bytes <= free/freeShare
		if !cheaper || !bounded || !fits {
			giveUp = append(giveUp, b)
			continue
		}
		retain = append(retain, b)
		total = with
	}
	return retain, giveUp
}
