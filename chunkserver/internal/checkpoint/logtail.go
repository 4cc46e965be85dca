package checkpoint

import "sync"

// sampleBytes is the distance between samples in the log.
const sampleBytes = 256 << 10

// shortEntries and shortBytes limit a short tail, which lets a follower that barely lags avoid a raft snapshot.
const shortEntries, shortBytes = 64, 1 << 20

// short reduces the tail's normal limits to those used while space is being reclaimed.
func short(entries uint64, bytes int64) (uint64, int64) {
	return min(entries, shortEntries), min(bytes, shortBytes)
}

// LogTail decides how much of a group's log before a checkpoint is retained for lagging followers. The zero value
// describes an empty log. It is safe for concurrent use.
//
//	log   |<- truncated ->|<------------ tail ------------>| checkpoint … last
//	                         limited in entries and bytes
//
// Sizes are estimated from one sample per sampleBytes appended.
type LogTail struct {
	mu struct {
		sync.Mutex
		total   int64
		samples []sample
	}
}

type sample struct {
	index uint64
	total int64
}

// Add records that entries up to index, with the given total size, were appended.
func (t *LogTail) Add(index uint64, bytes int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.total += bytes
	if n := len(t.mu.samples); n == 0 || t.mu.total-t.mu.samples[n-1].total >= sampleBytes {
		t.mu.samples = append(t.mu.samples, sample{index, t.mu.total})
	}
}

// Index returns the index up to which the log may be truncated, retaining the given number of entries or bytes before
// applied, whichever is less.
func (t *LogTail) Index(applied, entries uint64, bytes int64) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	var index uint64
	if applied > entries {
		index = applied - entries
	}
	keep := 0
	for i, s := range t.mu.samples {
		if t.mu.total-s.total < bytes || s.index > applied {
			break
		}
		index = max(index, s.index)
		keep = i
	}
	t.mu.samples = append(t.mu.samples[:0], t.mu.samples[keep:]...)
	return min(index, applied)
}

// Upto is like Index for a log that begins at first, and that the live voters have up to needed.
//
// With how.Reclaim, the tail is as short as the voters allow. With how.All, a tail that pins the oldest segment is given
// up: first the part that the voters have, and the rest only if it still pins the segment.
func (t *LogTail) Upto(applied, first, needed, entries uint64, bytes int64, how TruncateOptions) uint64 {
	index := t.Index(applied, entries, bytes)
	if how.All && index < first {
		index = applied
		if needed >= first {
			index = min(applied, needed)
		}
	}
	if how.Reclaim {
		entries, bytes = short(entries, bytes)
		if how.NoTail {
			entries = 0
		}
		index = max(index, min(t.Index(applied, entries, bytes), needed))
	}
	return index
}
