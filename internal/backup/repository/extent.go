package repository

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"iter"
	"math/bits"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	zeroBlock  [blockSize]byte
)

func padded(size int64) int64 { return (size + blockSize - 1) / blockSize * blockSize }

// blockRange returns the mask of the blocks from first to before end.
func blockRange(first, end int) uint64 { return (uint64(1)<<end - 1) &^ (uint64(1)<<first - 1) }

// blockRuns yields the first block and the number of blocks of each run of set bits.
func blockRuns(blocks uint64) iter.Seq2[int, int] {
	return func(yield func(int, int) bool) {
		for rest := blocks; rest != 0; {
			first := bits.TrailingZeros64(rest)
			count := bits.TrailingZeros64(^(rest >> first))
			if !yield(first, count) {
				return
			}
			rest &^= blockRange(first, first+count)
		}
	}
}

func combineCRCs(crcs []uint32) uint32 {
	list := make([]byte, 0, 4*extentBlocks)
	for _, crc := range crcs {
		list = binary.LittleEndian.AppendUint32(list, crc)
	}
	return crc32.Checksum(list, castagnoli)
}

func contentHash(blocks uint64, data []byte) [sha256.Size]byte {
	h := sha256.New()
	h.Write(binary.LittleEndian.AppendUint64(nil, blocks))
	h.Write(data)
	return [sha256.Size]byte(h.Sum(nil))
}

// compressible samples the bytes of data, which has at least one block, and reports whether they are unevenly
// distributed. Encrypted and compressed data is not, and is stored as it is.
func compressible(data []byte) bool {
	const runs, runSize = 64, 32
	const samples = runs * runSize
	var counts [256]int
	stride := len(data) / runs
	for i := range runs {
		// The position within the stride varies, so that a layout of blocks cannot hide their compressible part.
		at := i*stride + (i*37%runs)*(stride-runSize)/runs
		for _, b := range data[at : at+runSize] {
			counts[b]++
		}
	}
	squares := 0
	for _, n := range counts {
		squares += n * n
	}
	const uniform = samples + samples*(samples-1)/256
	return squares > uniform+uniform/16
}

// wanted has the blocks of an extent to read from a snapshot.
type wanted struct {
	number int
	blocks uint64
}

// batches splits a sorted list into runs of adjacent extents that fit into a work buffer.
func (p *Pool) batches(list []wanted) [][]wanted {
	var all [][]wanted
	for len(list) > 0 {
		n := 1
		for n < len(list) && list[n].number == list[0].number+n && list[n].number%(p.batchMax/extentSize) != 0 {
			n++
		}
		all = append(all, list[:n])
		list = list[n:]
	}
	return all
}

// readGapMax is the number of unwanted blocks between two wanted ones that are read to save a request.
const readGapMax = 7

// runsToRead returns the reads for a batch. Their blocks count from the start of its first extent.
func runsToRead(batch []wanted) []run {
	var runs []run
	for i, w := range batch {
		for first, count := range blockRuns(w.blocks) {
			first += i * extentBlocks
			if last := len(runs) - 1; last >= 0 && first-runs[last].first-runs[last].count <= readGapMax {
				runs[last].count = first + count - runs[last].first
			} else {
				runs = append(runs, run{first: first, count: count})
			}
		}
	}
	return runs
}

// readBatch reads a batch, checks the CRCs, and calls f for each extent. data has the blocks that are not zero, and is
// a part of buffer. repeats means that two of them are probably equal.
func readBatch(ctx context.Context, from volumeio.Snapshot, slice uint32, batch []wanted, buffer []byte,
	f func(number int, content fingerprint, data []byte, repeats bool) error,
) error {
	start := extentOffset(slice, batch[0].number)
	crcs := make([]uint32, len(batch)*extentBlocks)
	err := forEach(ctx, readsMax, runsToRead(batch), func(ctx context.Context, r run) error {
		return from.Read(ctx, start+int64(r.first)*blockSize, buffer[r.first*blockSize:][:r.count*blockSize], crcs[r.first:][:r.count])
	})
	if err != nil {
		return err
	}
	for i, w := range batch {
		var content fingerprint
		data := buffer[i*extentSize:]
		sums := crcs[i*extentBlocks:]
		stored := 0
		repeats := false
		for rest := w.blocks; rest != 0; rest &= rest - 1 {
			n := bits.TrailingZeros64(rest)
			block := data[n*blockSize:][:blockSize]
			if crc32.Checksum(block, castagnoli) != sums[n] {
				return fmt.Errorf("the block at offset %d of the snapshot does not match its checksum", extentOffset(slice, w.number)+int64(n)*blockSize)
			}
			if bytes.Equal(block, zeroBlock[:]) {
				continue
			}
			if stored != n {
				copy(data[stored*blockSize:], block)
			}
			repeats = repeats || stored > 0 && (sums[n] == sums[0] || sums[n] == sums[stored-1])
			sums[stored] = sums[n]
			content.blocks |= 1 << n
			stored++
		}
		data = data[:stored*blockSize]
		if stored > 0 {
			content.crc, content.hash = combineCRCs(sums[:stored]), contentHash(content.blocks, data)
		}
		if err := f(w.number, content, data, repeats); err != nil {
			return err
		}
	}
	return nil
}
