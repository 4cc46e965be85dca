package disk

import (
	"cmp"
	"errors"
	"math/bits"
	"slices"
	"sync"
	"syscall"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// gapMax is the longest gap between two fragments that one read includes, in blocks. On an SSD, the bytes of a longer one
// take more time than another read.
const gapMax = 8

// fragment is n blocks that are contiguous both in the file, from block at on, and in the caller's buffer, from block
// place on.
type fragment struct{ at, place, n int }

// cluster is the fragments that one read covers, in file order. The read has n blocks, including the gaps. Their bytes
// are discarded, so it does not matter if they are written meanwhile.
type cluster struct {
	fragments []fragment
	n         int
	// inPlace means that the read goes to the caller's buffer. Otherwise the fragments are copied there.
	inPlace bool
}

// reads turns the blocks of one request into few reads, and submits them together.
type reads struct {
	file      *File
	why       purpose
	fragments []fragment
	clusters  []cluster
	ranges    []vfs.Range // one for each cluster
	// missing and taken have an element for each block of the caller's buffer. taken marks those that a read goes to.
	missing, taken []bool
	// scratch is aligned, and receives the clusters that are not in place.
	scratch []byte
}

var readsPool = sync.Pool{New: func() any { return new(reads) }}

// newReads starts a request, which free must end.
func (b *File) newReads(why purpose) *reads {
	r := readsPool.Get().(*reads)
	r.file = b
	r.why = why
	return r
}

func (r *reads) free() {
	clear(r.ranges)
	r.file = nil
	readsPool.Put(r)
}

// run reads the blocks of ents into p, and returns which ones the caller must still read one by one: those that are
// deferred, and those of a read that failed, whose unreadable block may be any of them or lie in a gap.
func (r *reads) run(ents []extent.Entry, p []byte) (missing []bool) {
	r.missing = append(r.missing[:0], make([]bool, len(ents))...)
	r.taken = append(r.taken[:0], make([]bool, len(ents))...)
	r.findFragments(ents)
	r.findClusters()
	if vfs.IsAligned(p, 0) {
		r.choosePlaces()
	}
	r.makeRanges(p)
	r.submit()
	for i, c := range r.clusters {
		r.deliver(c, r.ranges[i], p)
	}
	for i, e := range ents {
		if e.Addr == 0 {
			clear(blocksAt(p, i, 1))
		}
	}
	return r.missing
}

// findFragments lists the fragments that are in the file, in file order, and marks the deferred blocks as missing.
func (r *reads) findFragments(ents []extent.Entry) {
	r.fragments = r.fragments[:0]
	for i := 0; i < len(ents); {
		n := runLen(ents[i:])
		end := i + n
		if ents[i].Addr == 0 {
			i = end
		}
		for i < end {
			here, absent := r.file.deferred.span(ents[i].Addr, uint32(end-i))
			mark(r.missing[i:][:here])
			i += int(here)
			if absent > 0 {
				r.fragments = append(r.fragments, fragment{at: int(ents[i].Addr), place: i, n: int(absent)})
				i += int(absent)
			}
		}
	}
	slices.SortFunc(r.fragments, func(x, y fragment) int { return cmp.Compare(x.at, y.at) })
}

// findClusters groups the fragments. At least half of the blocks of each cluster are wanted.
func (r *reads) findClusters() {
	r.clusters = r.clusters[:0]
	for rest := r.fragments; len(rest) > 0; {
		first := rest[0]
		wanted := first.n
		n := first.n
		count := 1
		for _, f := range rest[1:] {
			from := f.at - first.at
			if from-n > gapMax || from+f.n > 2*(wanted+f.n) {
				break
			}
			if r.file.unreadable.within(extent.Addr(first.at+n), extent.Addr(f.at)) {
				break
			}
			wanted += f.n
			n = max(n, from+f.n) // a block may be wanted twice
			count++
		}
		r.clusters = append(r.clusters, cluster{fragments: rest[:count], n: n})
		rest = rest[count:]
	}
}

// choosePlaces decides which clusters are read in place. Such a cluster's gaps land where other blocks belong, which are
// filled in afterwards. So the clusters with gaps choose first.
func (r *reads) choosePlaces() {
	for _, withGaps := range [...]bool{true, false} {
		for i := range r.clusters {
			c := &r.clusters[i]
			if (len(c.fragments) > 1) != withGaps || !c.inOrder() {
				continue
			}
			if places := r.taken[c.fragments[0].place:][:c.n]; !slices.Contains(places, true) {
				mark(places)
				c.inPlace = true
			}
		}
	}
}

// inOrder reports whether the fragments have the same distances in the buffer as in the file.
func (c *cluster) inOrder() bool {
	first := c.fragments[0]
	return !slices.ContainsFunc(c.fragments, func(f fragment) bool { return f.at-first.at != f.place-first.place })
}

// makeRanges gives each cluster its memory.
func (r *reads) makeRanges(p []byte) {
	size := 0
	for _, c := range r.clusters {
		if !c.inPlace {
			size += c.n * layout.BlockSize
		}
	}
	if size > len(r.scratch) {
		r.scratch = vfs.Aligned(1 << bits.Len(uint(size-1)))
	}
	r.ranges = r.ranges[:0]
	used := 0
	for _, c := range r.clusters {
		first := c.fragments[0]
		var data []byte
		if c.inPlace {
			data = blocksAt(p, first.place, c.n)
		} else {
			data = blocksAt(r.scratch, used, c.n)
			used += c.n
		}
		r.ranges = append(r.ranges, vfs.Range{Data: data, Offset: int64(first.at) * layout.BlockSize})
	}
}

// submit reads the ranges and sets their Err. Without AIO or direct I/O, it reads one after another.
func (r *reads) submit() {
	d := r.file.direct.Load()
	together := d != nil && len(r.ranges) > 0 && vfs.ReadBatch(d[r.why], r.ranges)
	for i := range r.ranges {
		x := &r.ranges[i]
		if !together || errors.Is(x.Err, syscall.EINVAL) { // EINVAL: the device needs another alignment
			x.Err = r.file.readDisk(r.why, extent.Addr(x.Offset/layout.BlockSize), x.Data)
		}
	}
}

// deliver puts the fragments of a cluster that was read into p, or marks them as missing.
func (r *reads) deliver(c cluster, read vfs.Range, p []byte) {
	for _, f := range c.fragments {
		switch {
		case read.Err != nil:
			mark(r.missing[f.place:][:f.n])
		case !c.inPlace:
			copy(blocksAt(p, f.place, f.n), blocksAt(read.Data, f.at-c.fragments[0].at, f.n))
		}
	}
}

func mark(blocks []bool) {
	for i := range blocks {
		blocks[i] = true
	}
}
