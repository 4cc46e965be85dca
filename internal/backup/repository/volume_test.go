package repository

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
)

type block = [blockSize]byte

// lostBlock stands for a block that was lost in a salvage.
var lostBlock = new(block)

// volume is a volumeio.Snapshot and a volumeio.Destination. Blocks are never modified, so two versions have the same
// pointer where nothing was written, as in a cluster.
type volume struct {
	mu     sync.Mutex
	size   int64
	blocks map[int64]*block
	// gone makes Changes fail, and badCRC makes Read return a wrong checksum.
	gone, badCRC bool
	// read and written count bytes.
	read, written int64
}

func newVolume(size int64) *volume { return &volume{size: size, blocks: map[int64]*block{}} }

func (v *volume) snapshot() *volume { return &volume{size: v.size, blocks: maps.Clone(v.blocks)} }

type content int

const (
	noise content = iota
	text
	zeroes
)

// fill writes whole blocks.
func (v *volume) fill(rng *rand.Rand, offset, length int64, kind content) {
	for n := offset / blockSize; n*blockSize < min(offset+length, v.size); n++ {
		b := new(block)
		switch kind {
		case noise:
			for i := 0; i < blockSize; i += 8 {
				binary.LittleEndian.PutUint64(b[i:], rng.Uint64())
			}
		case text:
			copy(b[:], bytes.Repeat(fmt.Appendf(nil, "row %011d\n", rng.Uint32()), blockSize/16))
		case zeroes:
		}
		v.blocks[n] = b
	}
}

func (v *volume) unmap(offset, length int64) {
	maps.DeleteFunc(v.blocks, func(n int64, _ *block) bool { return n*blockSize >= offset && n*blockSize < offset+length })
}

// flatten keeps the content, but makes Changes list all of it.
func (v *volume) flatten() {
	for n, b := range v.blocks {
		v.blocks[n] = new(*b)
	}
}

// resize keeps the last block of a volume that shrinks, so Changes does not list it although it reads differently.
func (v *volume) resize(size int64) {
	if last := v.size / blockSize; size > v.size && v.blocks[last] != nil {
		v.blocks[last] = v.at(last)
	}
	v.size = size
	v.unmap(padded(size), volumeSizeMax)
}

// at returns a block as it reads.
func (v *volume) at(n int64) *block {
	b := v.blocks[n]
	if b == nil {
		return &zeroBlock
	}
	if end := v.size - n*blockSize; end < blockSize {
		b = new(*b)
		clear(b[end:])
	}
	return b
}

func (v *volume) Size() int64 { return v.size }

func (v *volume) checkRange(offset, length int64) error {
	if offset < 0 || length <= 0 || offset%blockSize != 0 || length%blockSize != 0 || offset+length > padded(v.size) {
		return fmt.Errorf("invalid range %d+%d of a volume of %d bytes", offset, length, v.size)
	}
	return nil
}

func (v *volume) Changes(_ context.Context, from volumeio.Snapshot, offset, length int64, f func(volumeio.Range) error) error {
	old := newVolume(0)
	if from != nil {
		old = from.(*volume)
	}
	if v.gone || old.gone {
		return volumeio.ErrGone
	}
	if err := v.checkRange(offset, length); err != nil {
		return err
	}
	var list []volumeio.Range
	numbers := slices.AppendSeq(slices.Collect(maps.Keys(v.blocks)), maps.Keys(old.blocks))
	slices.Sort(numbers)
	for _, n := range slices.Compact(numbers) {
		r := volumeio.Range{Offset: n * blockSize, Length: blockSize, Data: v.blocks[n] != nil, Lost: v.blocks[n] == lostBlock}
		if r.Offset < offset || r.Offset >= offset+length || v.blocks[n] == old.blocks[n] {
			continue
		}
		if i := len(list) - 1; i >= 0 && list[i].Offset+list[i].Length == r.Offset && list[i].Data == r.Data && list[i].Lost == r.Lost {
			list[i].Length += blockSize
		} else {
			list = append(list, r)
		}
	}
	for _, r := range list {
		if err := f(r); err != nil {
			return err
		}
	}
	return nil
}

func (v *volume) checkTransfer(offset int64, data []byte, crcs []uint32) error {
	if len(data) > volumeio.TransferMax || len(data) != len(crcs)*blockSize {
		return fmt.Errorf("invalid transfer of %d bytes with %d checksums", len(data), len(crcs))
	}
	return v.checkRange(offset, int64(len(data)))
}

func (v *volume) Read(_ context.Context, offset int64, data []byte, crcs []uint32) error {
	if err := v.checkTransfer(offset, data, crcs); err != nil {
		return err
	}
	for i := range crcs {
		n := offset/blockSize + int64(i)
		if v.blocks[n] == lostBlock {
			return volumeio.ErrLost
		}
		b := v.at(n)
		copy(data[i*blockSize:], b[:])
		crcs[i] = crc32.Checksum(b[:], castagnoli)
		if v.badCRC {
			crcs[i]++
		}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.read += int64(len(data))
	return nil
}

func (v *volume) Write(_ context.Context, offset int64, data []byte, crcs []uint32) error {
	if err := v.checkTransfer(offset, data, crcs); err != nil {
		return err
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	for i, crc := range crcs {
		b := new(block(data[i*blockSize:]))
		if crc32.Checksum(b[:], castagnoli) != crc {
			return errors.New("a written block does not match its checksum")
		}
		v.blocks[offset/blockSize+int64(i)] = b
	}
	v.written += int64(len(data))
	return nil
}

func (v *volume) Zero(_ context.Context, offset, length int64) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.unmap(offset, length)
	return v.checkRange(offset, length)
}

// diff compares the content. Beyond its size, a volume has zeroes.
func (v *volume) diff(want *volume) error {
	for _, blocks := range []map[int64]*block{v.blocks, want.blocks} {
		for n := range blocks {
			if v.blocks[n] == lostBlock || !bytes.Equal(v.at(n)[:], want.at(n)[:]) {
				return fmt.Errorf("the block at offset %d differs", n*blockSize)
			}
		}
	}
	return nil
}

// dataBlocks counts the blocks that are not zeroes.
func (v *volume) dataBlocks() int {
	count := 0
	for n := range v.blocks {
		if !bytes.Equal(v.at(n)[:], zeroBlock[:]) {
			count++
		}
	}
	return count
}
