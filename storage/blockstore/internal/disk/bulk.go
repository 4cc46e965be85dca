package disk

import (
	"cmp"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// gapMax is the longest gap between two blocks that is read with them, in blocks. That costs less than another read.
	gapMax = 4
	// directMin is the number of blocks from which a cluster is read with direct I/O.
	directMin = 32
)

// wanted is a block to read, and its position in the caller's buffer.
type wanted struct {
	addr extent.Addr
	i    int
}

// ReadBulk reads and verifies up to ScanMax blocks from anywhere in the file into p, which must be aligned. It calls bad
// for each block that is damaged, with its read error if it had one. If bad returns an error, ReadBulk returns it with
// the number of blocks before that one.
//
// It reads in file order. A cluster of blocks that lie close together takes one direct read, which evicts nothing from
// the page cache. All other blocks are prefetched first, so that the disk reads them in parallel.
func (b *File) ReadBulk(ents []extent.Entry, p []byte, bad func(i int, err error) error) (int, error) {
	var space [ScanMax]wanted
	all := space[:len(ents)]
	for i, e := range ents {
		all[i] = wanted{e.Addr, i}
	}
	slices.SortFunc(all, func(x, y wanted) int { return cmp.Compare(x.addr, y.addr) })
	var dense, sparse [][]wanted
	for len(all) > 0 {
		n := clusterLen(all, gapMax)
		if n >= directMin {
			dense = append(dense, all[:n])
			all = all[n:]
			continue
		}
		n = clusterLen(all, 0) // a gap may be written meanwhile, with direct I/O, so it must stay out of the page cache
		sparse = append(sparse, all[:n])
		all = all[n:]
	}
	if len(dense)+len(sparse) > 1 {
		for _, c := range sparse {
			b.Prefetch(c[0].addr, uint32(len(c)))
		}
	}
	var done [ScanMax]bool
	for _, c := range dense {
		readCluster(c, p, done[:], b.readUncached)
	}
	for _, c := range sparse {
		readCluster(c, p, done[:], b.Read)
	}
	for i, e := range ents {
		block := p[i*layout.BlockSize : (i+1)*layout.BlockSize]
		var err error
		if !done[i] { // the unreadable block may be another one, or in a gap
			err = b.Read(e.Addr, block)
		}
		if err == nil && extent.Checksum(block) == e.CRC {
			continue
		}
		if err := bad(i, err); err != nil {
			return i, err
		}
	}
	return len(ents), nil
}

// clusterLen returns how many of the sorted blocks one read covers, if it may include gaps of up to gap blocks.
func clusterLen(all []wanted, gap extent.Addr) int {
	n := 1
	for n < len(all) && all[n].addr-all[n-1].addr <= 1+gap && all[n].addr-all[0].addr < ScanMax {
		n++
	}
	return n
}

// readCluster reads a cluster into its places in p, and marks them as done unless the read fails.
func readCluster(c []wanted, p []byte, done []bool, read func(extent.Addr, []byte) error) {
	first := c[0]
	size := int(c[len(c)-1].addr-first.addr+1) * layout.BlockSize
	inPlace := size == len(c)*layout.BlockSize
	for k, w := range c {
		inPlace = inPlace && w.i == first.i+k && w.addr == first.addr+extent.Addr(k)
	}
	into := p[first.i*layout.BlockSize:]
	if !inPlace {
		buf := buffer()
		defer buffers.Put(buf)
		into = *buf
	}
	if read(first.addr, into[:size]) != nil {
		return
	}
	for _, w := range c {
		done[w.i] = true
		if !inPlace {
			copy(p[w.i*layout.BlockSize:(w.i+1)*layout.BlockSize], into[int(w.addr-first.addr)*layout.BlockSize:])
		}
	}
}
