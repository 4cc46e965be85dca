package image

import (
	"errors"
	"math/bits"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// ErrClosed means that the image was closed, or that its copyset was removed from the index.
var ErrClosed = errors.New("blockstore: the image is closed")

// Source is a frozen content.
type Source struct {
	Copyset layout.CopysetID
	// Index and Term identify the last applied entry. State is the opaque state at that point.
	Index, Term uint64
	State       []byte
	// Versions has the versions of each volume that has or had any. The map is immutable.
	Versions map[layout.VolumeID]extent.Versions
	// Live is Versions without those that are dropped. A stream has only these.
	Live map[layout.VolumeID]extent.Versions
	// Changed holds the leaves that are newer than the index. Empty ones are deleted.
	Changed map[extent.LeafID]*extent.Leaf
	// Void holds the deleted volumes, whose leaves in the index are obsolete.
	Void map[layout.VolumeID]struct{}
	// Incarnation is the incarnation of the leaves in the index.
	Incarnation uint64
	// Horizon is that of the copyset's record.
	Horizon uint64
	File    *disk.File
	Maps    *disk.Index
}

// Reader reads an image. It is not safe for concurrent use, except that any goroutine may call Close.
type Reader struct {
	src Source
	// changed has the changed leaves of src in order.
	changed []extent.Link
	// rescue is nil if a damaged block ends the stream.
	rescue func(Damaged) ([]byte, error)

	// mu is held while the image is read and while it is closed.
	mu     sync.Mutex
	closed bool
	snap   *pebble.Snapshot
	leaves leafCursor
	// cur is the current leaf, and todo its unread blocks.
	cur   *extent.Leaf
	curID extent.LeafID
	todo  uint64
	crcs  [extent.LeafBlocks]uint32
	// unread lists the blocks of the runs taken since the last read, and names has their places in the image. data and
	// frame are buffers.
	unread      []extent.Entry
	names       []blockName
	data, frame []byte
	// stage is the stream's current stage. stateSent counts the bytes of state sent, and blocks the blocks sent. unsent
	// lists the volumes whose versions have yet to be sent.
	unsent    []layout.VolumeID
	stage     stage
	stateSent int
	blocks    uint64
	// chains reads the places for the stream, and queue has the leaves of the current one that have yet to be sent.
	chains chainCursor
	queue  []outLeaf
	// have is what the receiver has, or nil if it takes only whole images. planned is the number of blocks that the
	// stream then has. minTerm is the argument of RequireTerm.
	have    Have
	planned uint64
	minTerm uint64
}

// blockName identifies a block of the image.
type blockName struct {
	chunk   layout.ChunkID
	block   uint32
	version uint64
	written uint64
	exact   bool
}

// New returns a reader for src, and takes a snapshot of the index. A checkpoint since src.Changed was collected can
// only have added leaves to the index that are also in src.Changed.
func New(src Source) (*Reader, error) {
	snap, err := src.Maps.Snapshot()
	if err != nil {
		return nil, err
	}
	it, err := snap.NewIter(&pebble.IterOptions{
		LowerBound: extent.AppendIncarnationKey(nil, extent.KeyLeaf, src.Incarnation),
		UpperBound: extent.AppendIncarnationKey(nil, extent.KeyLeaf, src.Incarnation+1),
	})
	if err != nil {
		_ = snap.Close() // only read
		return nil, disk.WrapIndex(err)
	}
	r := &Reader{src: src, snap: snap, changed: make([]extent.Link, 0, len(src.Changed))}
	for id, l := range src.Changed {
		r.changed = append(r.changed, extent.Link{ID: id, Leaf: l})
	}
	r.src.Changed = nil
	slices.SortFunc(r.changed, func(a, b extent.Link) int { return a.ID.Compare(b.ID) })
	r.leaves = leafCursor{src: &r.src, it: it}
	r.rewindLocked()
	return r, nil
}

// rewindLocked returns to the first leaf. It does no I/O.
func (r *Reader) rewindLocked() {
	r.leaves.changed = r.changed
	r.leaves.begun = false
	r.chains = chainCursor{source: r.leaves.nextLink}
}

// nextChain returns the leaves of the next place, or nil after the last.
func (r *Reader) nextChain() (extent.Chain, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return nil, ErrClosed
	}
	return r.chains.next()
}

// Copyset returns the image's copyset.
func (r *Reader) Copyset() layout.CopysetID { return r.src.Copyset }

// Applied returns the raft index and term of the image.
func (r *Reader) Applied() (index, term uint64) { return r.src.Index, r.src.Term }

// State returns the image's state. The caller must not change it.
func (r *Reader) State() []byte { return r.src.State }

// Close closes the reader, waiting for any call in progress. It may be called more than once.
func (r *Reader) Close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return
	}
	r.closed = true
	_ = r.leaves.it.Close() // only read
	_ = r.snap.Close()
}

// NextRun returns the next verified blocks of the image's current content, excluding versions and bases. A run has at
// most 64 blocks of one chunk. Runs are ordered by volume, chunk and block, and followed by io.EOF. After
// *extent.ChecksumError, the next call continues after the bad block.
func (r *Reader) NextRun() (Run, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.nextOfHeadLocked(); err != nil {
		return Run{}, err
	}
	todo := r.todo
	run := r.takeRunLocked()
	r.queueLocked(run)
	data, err := r.readLocked(r.leafBuffer())
	good := len(data) / layout.BlockSize
	r.todo = todo &^ (^uint64(0) >> (64 - max(good, 1)) << (run.First % extent.LeafBlocks))
	if good == 0 {
		return Run{}, err
	}
	run.CRCs = run.CRCs[:good]
	run.Data = data
	return run, nil
}

// NextSums is like NextRun without Data: it reads only the extent maps.
func (r *Reader) NextSums() (Run, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.nextOfHeadLocked(); err != nil {
		return Run{}, err
	}
	return r.takeRunLocked(), nil
}

// takeRunLocked returns the next run of the current leaf, without Data.
func (r *Reader) takeRunLocked() Run {
	i := bits.TrailingZeros64(r.todo)
	n := bits.TrailingZeros64(^(r.todo >> i))
	r.todo &^= ^uint64(0) >> (64 - n) << i
	return Run{
		Chunk: r.curID.Chunk, First: r.curID.Index*extent.LeafBlocks + uint32(i),
		CRCs: r.crcs[:copy(r.crcs[:], r.cur.CRC[i:i+n])],
	}
}

// nextOfHeadLocked advances to a leaf of the current content that has unread blocks, unless it is already at one.
func (r *Reader) nextOfHeadLocked() error {
	if r.closed {
		return ErrClosed
	}
	for r.todo == 0 {
		var err error
		if r.curID, r.cur, err = r.leaves.next(); err != nil {
			return err
		}
		if r.link().ID.Version == 0 {
			r.todo = r.cur.Allocated
		}
	}
	return nil
}

// link returns the current leaf. The caller holds the lock.
func (r *Reader) link() extent.Link { return r.src.Versions[r.curID.Chunk.Volume].Link(r.curID, r.cur) }

// queueLocked adds a run of the current leaf to the unread blocks.
func (r *Reader) queueLocked(run Run) {
	version := r.link().ID.Version
	for k, crc := range run.CRCs {
		block := run.First + uint32(k)
		r.unread = append(r.unread, extent.Entry{Addr: r.cur.Addr[block%extent.LeafBlocks], CRC: crc})
		written, exact := r.cur.LastWrite(block%extent.LeafBlocks, r.src.Horizon)
		r.names = append(r.names, blockName{run.Chunk, block, version, written, exact})
	}
}

// readLocked reads the unread blocks into p, which must be aligned. With an error, it returns the blocks before the
// bad one.
func (r *Reader) readLocked(p []byte) ([]byte, error) {
	ents, names := r.unread, r.names
	r.unread = ents[:0]
	r.names = names[:0]
	good, err := r.src.File.ReadBulk(ents, p, func(i int, err error) error {
		bad := names[i]
		e := &extent.ChecksumError{Copyset: r.src.Copyset, Chunk: bad.chunk, Block: bad.block, Version: bad.version, Err: err}
		d := Damaged{ChecksumError: e, CRC: ents[i].CRC, Written: bad.written, Exact: bad.exact}
		return r.replaceLocked(d, ents[i], p[i*layout.BlockSize:(i+1)*layout.BlockSize])
	})
	return p[:good*layout.BlockSize], err
}

// leafBuffer returns an aligned buffer for the blocks of one leaf.
func (r *Reader) leafBuffer() []byte {
	if r.data == nil {
		r.data = vfs.Aligned(extent.LeafBlocks * layout.BlockSize)
	}
	return r.data
}
