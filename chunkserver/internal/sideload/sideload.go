// Package sideload stores the payloads of large writes in their final blocks instead of the raft log, so that each
// replica writes them only once.
package sideload

import (
	"errors"
	"hash/crc32"
	"sync"
	"sync/atomic"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/internal/base/payload"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
)

// Min is the minimum length of a sideloaded write, in bytes. A shorter write goes to the log and stays in memory until
// the next checkpoint (blockstore.Options.DeferBelow).
const Min = 64 << 10

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// short pools the buffers returned to Free, as *[]byte.
var short sync.Pool

// Encode encodes a command. A large write is encoded in a buffer, with its whole blocks aligned for direct I/O, and the
// caller gets a reference. If the payload is in c.Buffer, it stays there. Other commands have no buffer.
func Encode(c *copyset.Command) ([]byte, *payload.Buffer) {
	n := c.Size()
	if len(c.Payload) < Min {
		if b, ok := short.Get().(*[]byte); ok && cap(*b) >= n {
			return c.AppendTo((*b)[:0]), nil
		}
		return c.AppendTo(make([]byte, 0, n)), nil
	}
	b := c.Buffer
	c.Buffer = nil // a second encoding must not overwrite this one
	if data := b.Widen(c.Payload, n-len(c.Payload)); data != nil {
		c.AppendHead(data[:0])
		return data, b.Retain()
	}
	b, data := payload.New(n, n-len(c.Payload)+headOf(c))
	return c.AppendTo(data[:0]), b
}

// headOf returns the bytes of a write before its first whole block.
func headOf(c *copyset.Command) int { return int(-c.Offset % layout.BlockSize) }

// Free releases an encoding without a buffer for reuse, after raft has copied it.
func Free(data []byte) { short.Put(&data) }

// Sidecar keeps the payloads of large writes in the store. Calls of Tail must not overlap; the other methods are
// safe for concurrent use.
type Sidecar struct {
	store     *blockstore.Store
	crcs      []uint32
	unaligned atomic.Bool
}

// New returns the sidecar of a store.
func New(store *blockstore.Store) *Sidecar { return &Sidecar{store: store} }

// TakeUnaligned says whether Tail accepts writes with partial blocks, whose entries the previous release cannot read.
func (s *Sidecar) TakeUnaligned(allowed bool) { s.unaligned.Store(allowed) }

// Tail returns the length of a large write's payload from its first whole block on, and the CRC32C of these bytes,
// combined from the block checksums. A partial first block stays in the log.
func (s *Sidecar) Tail(e *raftpb.Entry) (n int, crc uint32) {
	if e.GetType() != raftpb.EntryNormal || len(e.GetData()) < Min {
		return 0, 0
	}
	var c copyset.Command
	err := c.Decode(e.GetData(), s.crcs[:0])
	if cap(c.CRCs) > cap(s.crcs) {
		s.crcs = c.CRCs
	}
	aligned := (c.Offset|c.Length)%layout.BlockSize == 0
	if err != nil || !c.Op.CarriesBlocks() || len(c.Payload) < Min || !aligned && !s.unaligned.Load() {
		return 0, 0
	}
	return len(c.Payload) - headOf(&c), tailCRC(&c)
}

// tailCRC returns the checksum of a write from its first whole block on. It reads only the bytes without a block checksum.
func tailCRC(c *copyset.Command) uint32 {
	return crc32.Update(layout.JoinCRCs(c.CRCs), castagnoli, c.Payload[headOf(c)+len(c.CRCs)*layout.BlockSize:])
}

// Summed reports whether the damage for which the log has returned data with err lies only in blocks that have checksums. If
// so, the write may be applied: reading the blocks detects the damage, and another peer has a good copy.
func Summed(data []byte, err error) bool {
	var c copyset.Command
	damage, ok := errors.AsType[*raftlog.TailError](err)
	if !ok || errors.Is(damage.Load, blockstore.ErrLastBlock) { // what a failed read has left may have the right checksum
		return false
	}
	return c.Decode(data, nil) == nil && c.Op.CarriesBlocks() && len(c.CRCs) > 0 && tailCRC(&c) == damage.CRC
}

// Store writes payloads to newly allocated blocks, several at a time.
func (s *Sidecar) Store(tails [][]byte) ([][]raftlog.Extent, error) {
	stored, err := s.store.StoreSeveral(tails)
	if err != nil {
		return nil, err
	}
	all := make([][]raftlog.Extent, len(stored))
	for i, runs := range stored {
		all[i] = make([]raftlog.Extent, len(runs))
		for k, r := range runs {
			all[i][k] = raftlog.Extent{Start: uint64(r.Start), Blocks: r.N}
		}
	}
	return all, nil
}

// Sync makes the stored payloads durable.
func (s *Sidecar) Sync() error { return s.store.SyncBlocks() }

// Load reads a payload back.
func (s *Sidecar) Load(xs []raftlog.Extent, tail []byte) error {
	return s.store.LoadBlocks(BlocksOf(xs), tail)
}

// Release frees the blocks of an entry that the log no longer needs.
func (s *Sidecar) Release(xs []raftlog.Extent) { s.store.ReleaseBlocks(BlocksOf(xs)) }

// Hold reserves the blocks of an entry recovered from the log.
func (s *Sidecar) Hold(xs []raftlog.Extent) error { return s.store.HoldBlocks(BlocksOf(xs)) }

// BlocksOf converts log extents to the store's type.
func BlocksOf(xs []raftlog.Extent) []blockstore.Blocks {
	if len(xs) == 0 {
		return nil
	}
	runs := make([]blockstore.Blocks, len(xs))
	for i, x := range xs {
		runs[i] = blockstore.Blocks{Start: blockstore.Addr(x.Start), N: x.Blocks}
	}
	return runs
}
