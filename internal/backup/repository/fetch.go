package repository

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"sync"
)

const (
	// downloadsMax is the number of ranges that a slice downloads and processes at a time.
	downloadsMax = 8
	// gapMax is the most unneeded data between two extents that is downloaded to save a request.
	gapMax = extentSize + tagSize
)

// download is a list of records that one GET reads, and whose blocks fit into a work buffer.
type download []*extent

func (d download) end() int { return d[len(d)-1].offset + d[len(d)-1].length }

// dataSize returns the size of the stored blocks.
func (d download) dataSize() (size int) {
	for _, e := range d {
		size += blockBytes(e.blocks)
	}
	return size
}

// smallDownload is the size up to which a download needs no work buffer, so that many can be in flight.
const smallDownload = 512 << 10

// downloadBuffer returns a buffer with one half for the records of a download and one for their blocks.
func (p *Pool) downloadBuffer(ctx context.Context, share *share, d download) (buffer []byte, put func(), err error) {
	if max(d.end()-d[0].offset, d.dataSize()+decodeSlack) > min(smallDownload, p.batchMax/8) {
		return share.work.get(ctx)
	}
	held, ok := p.small.Get().(*[2 * smallDownload]byte)
	if !ok {
		held = new([2 * smallDownload]byte)
	}
	return held[:], func() { p.small.Put(held) }, nil
}

// downloads groups the records of extents.
func (p *Pool) downloads(extents []*extent) []download {
	extents = records(extents)
	slices.SortFunc(extents, func(a, b *extent) int {
		return cmp.Or(cmp.Compare(a.pack.Name, b.pack.Name), cmp.Compare(a.offset, b.offset))
	})
	var all []download
	for len(extents) > 0 {
		n := 1
		size := blockBytes(extents[0].blocks)
		for ; n < len(extents); n++ {
			e := extents[n]
			size += blockBytes(e.blocks)
			gap := e.offset - download(extents[:n]).end()
			if e.pack != extents[0].pack || gap < 0 || gap > gapMax || size > p.batchMax || e.offset+e.length-extents[0].offset > p.batchMax+batchSlack {
				break
			}
		}
		all = append(all, extents[:n])
		extents = extents[n:]
	}
	// Roughly in the order of the volume, which suits files and disks.
	slices.SortFunc(all, func(a, b download) int { return cmp.Compare(a[0].number, b[0].number) })
	return all
}

// fetch downloads and checks extents, and calls f with their stored blocks, one after the other. f borrows data.
// It is for findBad, which decides what bucket.ErrUnreadable means.
func (r *Repository) fetch(ctx context.Context, share *share, d download, p *Progress, f func(data []byte, crcs []uint32) error) error {
	buffer, put, err := r.pool.downloadBuffer(ctx, share, d)
	if err != nil {
		return err
	}
	defer put()
	half := len(buffer) / 2
	pack := d[0].pack
	start := d[0].offset
	length := int64(d.end() - start)
	records, err := r.tryGet(ctx, buffer[:0:half], pack.Name, int64(start), length)
	if err := checkLength(pack.Name, records, length, err); err != nil {
		return err
	}
	p.add(0, int64(len(records)))
	c := r.cipher(pack.Name, pack.Salt)
	data := buffer[half:half]
	crcs := make([]uint32, 0, d.dataSize()/blockSize)
	for _, e := range d {
		at := len(data)
		size := blockBytes(e.blocks)
		if err := r.decode(c, e, records[e.offset-start:][:e.length], data[at:at:at+size+decodeSlack]); err != nil {
			return err
		}
		data = data[:at+size]
		for block := range slices.Chunk(data[at:], blockSize) {
			crcs = append(crcs, crc32.Checksum(block, castagnoli))
		}
		if combineCRCs(crcs[at/blockSize:]) != e.crc {
			return wrongChecksums(e)
		}
	}
	if err := f(data, crcs); err != nil {
		return err
	}
	for _, e := range d {
		p.add(int64(blockBytes(e.used())), 0)
	}
	return nil
}

func wrongChecksums(e *extent) error {
	return damaged(e.pack.Name, fmt.Sprintf("the data at offset %d does not match its block checksums", e.offset))
}

// decode writes the blocks of an extent into the capacity of dst. It overwrites record.
func (r *Repository) decode(c objectCipher, e *extent, record, dst []byte) error {
	size := blockBytes(e.blocks)
	if e.length == size+tagSize {
		_, err := c.open(dst, record, e.offset)
		return err
	}
	frame, err := c.open(record[:0], record, e.offset)
	if err != nil {
		return err
	}
	data, err := r.pool.decoder.DecodeAll(frame, dst)
	if err != nil || len(data) != size {
		return damaged(c.name, fmt.Sprintf("the data at offset %d cannot be decompressed", e.offset))
	}
	if &data[0] != &dst[:1][0] {
		copy(dst[:size], data)
	}
	return nil
}

// writesMax is the number of writes that one download has in flight.
const writesMax = 4

// run is a range of adjacent stored blocks. first is the number of stored blocks before it.
type run struct {
	offset       int64
	first, count int
}

func runsOf(slice uint32, extents []*extent) []run {
	var runs []run
	blocks := 0
	for _, e := range extents {
		for first, count := range blockRuns(e.blocks) {
			offset := extentOffset(slice, e.number) + int64(first)*blockSize
			if last := len(runs) - 1; last >= 0 && runs[last].offset+int64(runs[last].count)*blockSize == offset {
				runs[last].count += count
			} else {
				runs = append(runs, run{offset, blocks, count})
			}
			blocks += count
		}
	}
	return runs
}

// writeFunc is as volumeio.Destination.Write.
type writeFunc func(ctx context.Context, offset int64, data []byte, crcs []uint32) error

// copyIntact writes the blocks of extents, which are sorted. It leaves out those of the records that it returns.
func (r *Repository) copyIntact(ctx context.Context, share *share, slice uint32, extents []*extent, write writeFunc, p *Progress) (badRecords, error) {
	var whole []*extent
	var patched [][]*extent
	for _, window := range windowsOf(extents) {
		if slices.ContainsFunc(window, func(e *extent) bool { return e.pack == nil }) {
			patched = append(patched, window)
		} else {
			whole = append(whole, window...)
		}
	}
	bad, err := r.findBad(ctx, downloadsMax, r.pool.downloads(whole), func(ctx context.Context, d download) error {
		return r.fetch(ctx, share, d, p, func(data []byte, crcs []uint32) error {
			return forEach(ctx, writesMax, runsOf(slice, d), func(ctx context.Context, w run) error {
				return write(ctx, w.offset, data[w.first*blockSize:][:w.count*blockSize], crcs[w.first:][:w.count])
			})
		})
	})
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	return bad, forEach(ctx, assembliesMax, patched, func(ctx context.Context, window []*extent) error {
		more, err := r.assemble(ctx, share, slice, window, write, p)
		mu.Lock()
		defer mu.Unlock()
		maps.Copy(bad, more)
		return err
	})
}
