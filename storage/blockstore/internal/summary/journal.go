package summary

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/allocator"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

const (
	pageWords = 512
	pageBytes = 8 * pageWords
	// pageFactor is the number of bytes of pages that are rewritten for each byte of the journal. The journal holds up
	// to two cycles, so it is about as large as the bitmap at most.
	pageFactor  = 2
	entryHeader = 8 + 8
	// replayRuns is the number of changes that are decoded before they are applied.
	replayRuns = 256
	// A change has these flags below its distance.
	flagUsed = 1
	flagLong = 2
	flagBits = 2
)

// Journal maintains the bitmap of the blocks in use. It is safe for concurrent use.
type Journal struct {
	// dropped means that the index has no summary to maintain. It is constant.
	dropped bool

	mu sync.Mutex
	// used is the bitmap, including the changes.
	used allocator.Bitmap
	// changes is the body of the next entry, and end is the block after its last run.
	changes []byte
	end     extent.Addr
	// whole means that the next batch gets all pages instead of the changes, because that is less.
	whole bool
	// The index has the entries [first, next). The current cycle began with entry cycle, and continues at page.
	first, cycle, next, page uint64
}

// Use records that blocks are in use. runs is borrowed.
func (j *Journal) Use(runs []extent.Run) { j.record(runs, flagUsed) }

// Free records that blocks are not in use. runs is borrowed.
func (j *Journal) Free(runs []extent.Run) { j.record(runs, 0) }

func (j *Journal) record(runs []extent.Run, used int64) {
	if len(runs) == 0 || j.dropped {
		return
	}
	runs = extent.JoinRuns(slices.Clone(runs)) // short distances take fewer bytes
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, r := range runs {
		end := r.Start + extent.Addr(r.N)
		if more := int(end+63)/64 - len(j.used); more > 0 {
			j.used = append(j.used, make([]uint64, more)...)
		}

		head := int64(r.Start-j.end)<<flagBits | used
		j.end = end
		switch {
		case j.whole:
		case r.N == 1:
			j.changes = binary.AppendVarint(j.changes, head)
		default:
			j.changes = binary.AppendUvarint(binary.AppendVarint(j.changes, head|flagLong), uint64(r.N))
		}
	}
	j.used.Put(runs, used != 0)
	if uint64(pageFactor*len(j.changes)) > j.pagesLocked()*pageBytes {
		j.changes = nil
		j.whole = true
	}
}

func (j *Journal) pagesLocked() uint64 { return uint64(len(j.used)+pageWords-1) / pageWords }

// Changed reports whether AddTo has anything to add.
func (j *Journal) Changed() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.whole || len(j.changes) > 0
}

// AddTo adds the changes since the last call to a batch. The batches must be applied in that order, and no other may be
// applied after one was not.
func (j *Journal) AddTo(b *pebble.Batch) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	n := uint64(pageFactor*len(j.changes)+pageBytes-1) / pageBytes
	if j.whole {
		n = j.pagesLocked()
		j.cycle = j.next
		j.page = 0
	} else if n == 0 {
		return nil
	}
	var err error
	var key, value []byte
	for end := min(j.page+n, j.pagesLocked()); j.page < end && err == nil; j.page++ {
		key = appendNumberKey(key[:0], keyPage, j.page)
		words := j.used[j.page*pageWords : min((j.page+1)*pageWords, uint64(len(j.used)))]
		value = appendWords(value[:0], words[:(words.End()+63)/64])
		err = put(b, key, value)
	}
	if j.page == j.pagesLocked() {
		for ; j.first < j.cycle && err == nil; j.first++ {
			err = b.Delete(appendNumberKey(key[:0], keyEntry, j.first), nil)
		}
		j.cycle = j.next + 1
		j.page = 0
	}
	value = append(appendWords(value[:0], []uint64{j.page, j.cycle}), j.changes...)
	err = cmp.Or(err, b.Set(appendNumberKey(key[:0], keyEntry, j.next), value, nil))
	j.next++
	j.changes = nil
	j.end = 0
	j.whole = false
	return err
}

// readPage sets a page of the bitmap.
func (j *Journal) readPage(n uint64, v []byte) error {
	if len(v)%8 != 0 || len(v) > pageBytes || n >= j.pagesLocked() || n*pageWords+uint64(len(v)/8) > uint64(len(j.used)) {
		return errors.New("a page is damaged or beyond the data file")
	}
	readWords(j.used[n*pageWords:], v)
	return nil
}

// replay applies an entry to the bitmap.
func (j *Journal) replay(n uint64, v []byte) error {
	if j.next == 0 {
		j.first, j.next = n, n
	}
	if n != j.next || len(v) < entryHeader {
		return errors.New("a journal entry is missing or too short")
	}
	j.next++
	// A crash may have undone the last growth of the file. Those blocks can only have been recorded as free.
	j.page, j.cycle = min(binary.LittleEndian.Uint64(v), j.pagesLocked()), binary.LittleEndian.Uint64(v[8:])
	if j.cycle > j.next {
		return errors.New("a journal entry is damaged")
	}
	end := extent.Addr(0)
	size := extent.Addr(len(j.used)) * 64
	runs := make([]extent.Run, 0, replayRuns)
	were := false // changes that have yet to be applied, and their flag
	for v = v[entryHeader:]; len(v) > 0; {
		head, k := binary.Varint(v)
		blocks := uint64(1)
		if k > 0 && head&flagLong != 0 {
			v = v[k:]
			blocks, k = binary.Uvarint(v)
		}
		r := extent.Run{Start: end + extent.Addr(head>>flagBits), N: uint32(blocks)}
		used := head&flagUsed != 0
		end = r.Start + extent.Addr(r.N)
		damaged := k <= 0 || uint64(r.N) != blocks || end < r.Start
		if damaged || (used && end > size) {
			return errors.New("a journal entry is damaged or beyond the data file")
		}
		r.N = uint32(min(end, size) - min(r.Start, size))
		if used != were || len(runs) == replayRuns {
			j.used.Put(runs, were)
			runs = runs[:0]
			were = used
		}
		runs = append(runs, r)
		v = v[k:]
	}
	j.used.Put(runs, were)
	return nil
}
