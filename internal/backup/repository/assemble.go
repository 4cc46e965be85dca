package repository

import (
	"context"
	"math/bits"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
)

const (
	// windowSize is the most data that is assembled from pieces at a time. Each pack costs about one request per window.
	windowSize = windowExtents * extentSize
	// assembliesMax is the number of windows that a slice works on at a time. The others limit the requests of each.
	assembliesMax        = 2
	assemblyDownloadsMax = 16
	assemblyWritesMax    = 16
)

// windowsOf splits extents into lists whose blocks fit into a window.
func windowsOf(extents []*extent) [][]*extent {
	var windows [][]*extent
	first := 0
	size := 0
	for i, e := range extents {
		if size+blockBytes(e.blocks) > windowSize {
			windows = append(windows, extents[first:i])
			first = i
			size = 0
		}
		size += blockBytes(e.blocks)
	}
	return append(windows, extents[first:])
}

// assemble collects the blocks of a window from their records, and then writes them. So the volume gets the same large
// writes as from a backup without a history.
func (r *Repository) assemble(ctx context.Context, share *share, slice uint32, window []*extent, write writeFunc, p *Progress) (badRecords, error) {
	buffer, put, err := share.windows.get(ctx)
	if err != nil {
		return nil, err
	}
	defer put()
	places := make(map[int]place, len(window))
	total := 0
	for _, e := range window {
		places[e.number] = place{total, e.blocks}
		total += bits.OnesCount64(e.blocks)
	}
	sums := make([]uint32, total)
	bad, err := r.findBad(ctx, assemblyDownloadsMax, r.pool.downloads(window), func(ctx context.Context, d download) error {
		return r.fetch(ctx, share, d, p, func(data []byte, crcs []uint32) error {
			start := 0
			for _, e := range d {
				for first, count := range blockRuns(e.used()) {
					from := place{start, e.blocks}.of(first)
					to := places[e.number].of(first)
					copy(buffer[to*blockSize:], data[from*blockSize:][:count*blockSize])
					copy(sums[to:], crcs[from:][:count])
				}
				start += bits.OnesCount64(e.blocks)
			}
			return nil
		})
	})
	if err != nil {
		return nil, err
	}
	return bad, forEach(ctx, assemblyWritesMax, splitRuns(runsOf(slice, bad.intact(window))), func(ctx context.Context, w run) error {
		block := int(w.offset % SliceSize / blockSize)
		first := places[block/extentBlocks].of(block % extentBlocks)
		return write(ctx, w.offset, buffer[first*blockSize:][:w.count*blockSize], sums[first:][:w.count])
	})
}

// place says where the blocks of an extent are in a buffer that has them one after the other, from block first.
type place struct {
	first  int
	blocks uint64
}

// of returns the position of a block of the extent.
func (p place) of(block int) int { return p.first + bits.OnesCount64(p.blocks&blockRange(0, block)) }

// splitRuns splits the runs that are too long for one write.
func splitRuns(runs []run) []run {
	const most = volumeio.TransferMax / blockSize
	var list []run
	for _, r := range runs {
		for done := 0; done < r.count; done += most {
			list = append(list, run{r.offset + int64(done)*blockSize, r.first + done, min(most, r.count-done)})
		}
	}
	return list
}
