package cluster

import (
	"bytes"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// confirmRead runs a read beside its confirmation, as package chunkrpc does.
func (p *Process) confirmRead(g *multiraft.Group, read func() multiraft.Reply) multiraft.Reply {
	var batch multiraft.ReadBatch
	confirmation := &Waiter{}
	g.ConfirmRead(&batch, confirmation)
	batch.Send()
	r := read()

	if !confirmation.done {
		p.Node.Cluster.Stats.ReadsAwaitingQuorum++
		p.Node.Cluster.Park(func() bool { return confirmation.done }, 0)
	}
	if confirmation.reply.Status != multiraft.Done {
		return confirmation.reply
	}
	return r
}

// ServeRead reads as package chunkrpc does: from the page cache or directly, and otherwise as a reader. The page cache has a
// quarter of the data.
func (p *Process) ServeRead(s *Copyset, o *Operation, a *multiraft.Access, dst []byte, g *multiraft.Group) multiraft.Reply {
	if p.Node.Rand.IntN(4) == 0 {
		if _, r, cached := g.ReadCached(s.Chunk, o.Offset(), dst, nil, a); cached {
			return r
		}
	} else if p.readDirect(s.Chunk, o.Offset(), dst, a, g) {
		return multiraft.Reply{Status: multiraft.Done, Outcome: copyset.Outcome{Code: copyset.OK}}
	}
	g.Prefetch(s.Chunk, o.Offset(), uint32(len(dst)))
	_, r := g.Read(s.Chunk, o.Offset(), dst, nil, a)
	return r
}

// readDirect reads the whole blocks around dst, because few requests of the clients are aligned. The disk's faults and
// delays come between Locate and FinishRead.
func (p *Process) readDirect(ch layout.ChunkID, off uint32, dst []byte, a *multiraft.Access, g *multiraft.Group) bool {
	f, err := p.fs.Open(BlocksFile, vfs.Direct)
	if err != nil {
		return false
	}
	defer f.Close() //nolint:errcheck // only read

	skip := off % layout.BlockSize
	length := (skip + uint32(len(dst)) + layout.BlockSize - 1) / layout.BlockSize * layout.BlockSize
	var at blockstore.Located
	if !g.Locate(ch, off-skip, length, p.Node.Rand.IntN(2) == 0, &at, a) {
		return false
	}
	r := vfs.Range{Data: vfs.Aligned(int(length)), Offset: at.Offset}
	_, r.Err = f.ReadAt(r.Data, r.Offset)
	_, ok := g.FinishRead(ch.Volume, &at, &r, nil, a)
	copy(dst, r.Data[skip:])

	stats := &p.Node.Cluster.Stats
	switch {
	case ok:
		stats.DirectReads++
	case !g.Leading():
		stats.DirectReadsDeposed++
	default:
		stats.DirectReadsFailed++
	}
	return ok
}

// readSlowly begins a direct read on a healthy disk, and checks that the block stays as it is while the read is in flight.
func (p *Process) readSlowly(s *Copyset, ch layout.ChunkID, block uint32) {
	var at blockstore.Located
	cs, err := p.Store.Copyset(s.ID)
	if err != nil || !cs.Locate(ch, block*layout.BlockSize, layout.BlockSize, true, &at) {
		return
	}
	cl := p.Node.Cluster
	located := p.Node.stored(at.Offset, layout.BlockSize)
	cl.Sleep(cl.Within(2 * slowRead))
	r := vfs.Range{Data: p.Node.stored(at.Offset, layout.BlockSize)}
	if _, ok := at.Finish(&r, nil); !ok || !bytes.Equal(r.Data, located) {
		cl.Find("chunkserver %d has reused the block at %d during a direct read", p.Node.ID, at.Offset)
	}
}

// stored returns bytes of the data file, without the disk's faults and delays. It returns nil if they are missing.
func (n *Node) stored(off int64, length int) []byte {
	f, err := n.Mem.Open(BlocksFile, vfs.ReadOnly)
	if err != nil {
		return nil
	}
	defer f.Close() //nolint:errcheck // only read
	data := make([]byte, length)
	if _, err := f.ReadAt(data, off); err != nil {
		return nil
	}
	return data
}
