package disk

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// flushMax is the largest size of one write of a flush, in bytes.
	flushMax = 1 << 20
	// FlushWriters is the default number of concurrent writes in a flush.
	FlushWriters = 4
)

// deferredBlocks holds the data of allocated blocks that are not in the data file yet. A block is removed when it has
// been written or freed, so a free block is never in it.
type deferredBlocks struct {
	// bytes is the memory used by the blocks. When it is 0, reads skip the lookup.
	bytes atomic.Int64
	free  sync.Pool // of *[BlockSize]byte
	mu    struct {
		sync.RWMutex
		blocks map[extent.Addr]*deferredBlock
	}
}

// deferredBlock is one block. data is immutable.
type deferredBlock struct {
	data *[layout.BlockSize]byte
	// seq is the checkpoint of the block's copyset that will make it durable.
	seq uint64
	// dead means that no checkpoint or image will need the block in the file. A reader that already has its address may
	// still read it.
	dead bool
}

// block returns a block buffer, to be returned to free.
func (l *deferredBlocks) block() *[layout.BlockSize]byte {
	if b, ok := l.free.Get().(*[layout.BlockSize]byte); ok {
		return b
	}
	return new([layout.BlockSize]byte)
}

// put stores a copy of p as the block's data.
func (l *deferredBlocks) put(at extent.Addr, p []byte, seq uint64) {
	b := l.block()
	copy(b[:], p)
	l.mu.Lock()
	if l.mu.blocks == nil {
		l.mu.blocks = make(map[extent.Addr]*deferredBlock)
	}
	l.mu.blocks[at] = &deferredBlock{data: b, seq: seq}
	l.mu.Unlock()
	l.bytes.Add(layout.BlockSize)
}

// kill marks a block as not needing to be written, if checkpoint seq would have written it.
func (l *deferredBlocks) kill(at extent.Addr, seq uint64) {
	if l.bytes.Load() == 0 {
		return
	}
	l.mu.Lock()
	if b := l.mu.blocks[at]; b != nil && b.seq == seq {
		b.dead = true
	}
	l.mu.Unlock()
}

// drop removes the blocks of runs.
func (l *deferredBlocks) drop(runs []extent.Run) {
	if l.bytes.Load() == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range runs {
		if int(r.N) <= len(l.mu.blocks) {
			for i := range extent.Addr(r.N) {
				l.dropLocked(r.Start + i)
			}
			continue
		}
		for at := range l.mu.blocks {
			if at >= r.Start && at-r.Start < extent.Addr(r.N) {
				l.dropLocked(at)
			}
		}
	}
}

func (l *deferredBlocks) dropLocked(at extent.Addr) {
	if b := l.mu.blocks[at]; b != nil {
		delete(l.mu.blocks, at)
		l.free.Put(b.data) // readers copy under the lock
		l.bytes.Add(-layout.BlockSize)
	}
}

// span returns how many of the n blocks starting at at are deferred, and how many after those are not.
func (l *deferredBlocks) span(at extent.Addr, n uint32) (here, absent uint32) {
	if l.bytes.Load() == 0 {
		return 0, n
	}
	l.mu.RLock()
	defer l.mu.RUnlock()
	for here < n && l.mu.blocks[at+extent.Addr(here)] != nil {
		here++
	}
	for here+absent < n && l.mu.blocks[at+extent.Addr(here+absent)] == nil {
		absent++
	}
	return here, absent
}

// read copies consecutive deferred blocks, starting at at, into p. It returns how many it copied, and how many after
// those are not deferred.
func (l *deferredBlocks) read(at extent.Addr, p []byte) (here, absent int) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	n := len(p) / layout.BlockSize
	for ; here < n; here++ {
		b := l.mu.blocks[at+extent.Addr(here)]
		if b == nil {
			break
		}
		copy(p[here*layout.BlockSize:], b.data[:])
	}
	for here+absent < n && l.mu.blocks[at+extent.Addr(here+absent)] == nil {
		absent++
	}
	return here, absent
}

// piece is one write of a flush: blocks that are contiguous in the file.
type piece struct {
	at   extent.Addr
	data []*[layout.BlockSize]byte
}

// pieces returns the blocks of runs that must be written, in file order.
func (l *deferredBlocks) pieces(runs []extent.Run) []piece {
	runs = slices.Clone(runs)
	slices.SortFunc(runs, func(a, b extent.Run) int { return cmp.Compare(a.Start, b.Start) })
	var out []piece
	l.mu.RLock()
	defer l.mu.RUnlock()
	for _, r := range runs {
		for i := range extent.Addr(r.N) {
			b := l.mu.blocks[r.Start+i]
			if b == nil || b.dead {
				continue
			}
			k := len(out) - 1
			if k < 0 || out[k].at+extent.Addr(len(out[k].data)) != r.Start+i || len(out[k].data) == flushMax/layout.BlockSize {
				out = append(out, piece{at: r.Start + i})
				k++
			}
			out[k].data = append(out[k].data, b.data)
		}
	}
	return out
}

// Defer keeps the data of an allocated block, which neither the index nor any reader has seen, for a later Flush. seq
// is the checkpoint that will need it. p is borrowed.
func (b *File) Defer(at extent.Addr, p []byte, seq uint64) { b.deferred.put(at, p, seq) }

// Supersede records that checkpoint seq will free a block. If the same checkpoint would have made it durable, it need
// not be written.
func (b *File) Supersede(at extent.Addr, seq uint64) { b.deferred.kill(at, seq) }

// Deferred returns the memory used by deferred blocks, in bytes.
func (b *File) Deferred() int64 { return b.deferred.bytes.Load() }

// Flush writes the deferred blocks among runs, combining contiguous ones into large writes. The caller must serialize
// calls and ensure that none of the blocks is freed concurrently. It can be retried after an error.
func (b *File) Flush(runs []extent.Run) error {
	if b.deferred.bytes.Load() == 0 {
		return nil
	}
	all := b.deferred.pieces(runs)
	return b.parallel(len(all), func(i int) error { return b.flushPiece(&all[i]) })
}

// flushPiece writes a piece. Only then are its blocks read from the file.
func (b *File) flushPiece(p *piece) error {
	buf := buffer()
	defer buffers.Put(buf)
	n := len(p.data) * layout.BlockSize
	for i, d := range p.data {
		copy((*buf)[i*layout.BlockSize:], d[:])
	}
	if err := b.Write(p.at, (*buf)[:n]); err != nil {
		return err
	}
	b.deferred.drop([]extent.Run{{Start: p.at, N: uint32(len(p.data))}})
	return nil
}
