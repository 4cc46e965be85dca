package image

import (
	"encoding/binary"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// batchSize is the size at which a receiver commits a batch of leaves to the index, in bytes.
const batchSize = 1 << 20

// Space allocates the blocks for a received image.
type Space interface {
	// Ready returns an error if the store cannot be modified.
	Ready() error
	// Take allocates n blocks and appends them to runs.
	Take(n uint32, runs []extent.Run) ([]extent.Run, error)
}

// Receiver consumes the stream of an image. It writes the leaves to the index under a new incarnation, which no copyset
// refers to yet. It is not safe for concurrent use.
type Receiver struct {
	copyset layout.CopysetID
	file    *disk.File
	maps    *disk.Index
	space   Space
	// Record and Map are the content, once Complete returns nil.
	Record extent.Record
	Map    extentmap.Map
	// Taken lists the blocks allocated for the image.
	Taken []extent.Run
	// Damaged lists the first damagedMax blocks that were sent as damaged, without their versions.
	Damaged []*extent.ChecksumError

	// err is the error that ended the stream.
	err          error
	splitter     frameSplitter
	begun, ended bool
	stateLen     uint64
	blocks       uint64
	// leaf is the leaf that is being filled, older the one before it; nil before the first.
	leaf, older     *extent.Leaf
	leafID, olderID extent.LeafID
	batch           *pebble.Batch
	key             []byte
	value           []byte
	crcs            [extent.LeafBlocks]uint32
	// stored lists the written blocks that are in no leaf yet, in stream order.
	stored []extent.Run
}

// Receive returns a receiver for the image of a copyset. It writes the blocks to file, at addresses from space, and the
// leaves to maps under a new incarnation. It records the leaves in m, which must be empty.
func Receive(copyset layout.CopysetID, incarnation uint64, file *disk.File, maps *disk.Index, space Space, m extentmap.Map) *Receiver {
	return &Receiver{
		copyset: copyset, file: file, maps: maps, space: space, Record: extent.Record{Incarnation: incarnation}, Map: m, batch: maps.DB.NewBatch(),
	}
}

// Write consumes the next bytes of the stream, which may be split anywhere. It verifies every frame and block, and
// writes the blocks to free space on the disk. Errors are permanent.
func (in *Receiver) Write(p []byte) (int, error) {
	if in.err != nil {
		return 0, in.err
	}
	in.err = in.splitter.write(p, in.whole)
	if in.err != nil {
		return 0, in.err
	}
	return len(p), nil
}

// Complete returns nil if the stream has ended and is valid. Otherwise it returns *Error or the error from Write.
func (in *Receiver) Complete() error {
	if in.err != nil {
		return in.err
	}
	if !in.ended || in.splitter.partial() {
		return &Error{What: "the stream is incomplete"}
	}
	return nil
}

// Close releases the receiver's memory.
func (in *Receiver) Close() error { return in.batch.Close() }

// whole processes a frame that includes its block data.
func (in *Receiver) whole(b []byte) error {
	head, _, err := frameSizes(b)
	if err != nil {
		return err
	}
	return in.handle(b[:head], b[head:])
}

// handle processes a frame and its block data.
func (in *Receiver) handle(b, data []byte) error {
	kind, p, err := parseFrame(b)
	if err != nil {
		return err
	}
	switch {
	case in.ended:
		return &Error{What: "unexpected frame after the end of the stream"}
	case !in.begun:
		return in.header(kind, p)
	case kind == KindState:
		r := &in.Record
		if uint64(len(r.State)+len(p)) > in.stateLen {
			return &Error{What: "the state is longer than announced"}
		}
		r.State = append(r.State, p...)
		return nil
	case uint64(len(in.Record.State)) != in.stateLen:
		return &Error{What: "the state is shorter than announced"}
	case kind == KindVersions:
		return in.versions(p)
	case kind == KindLeaf:
		return in.begin(p)
	case kind == KindBlocks:
		r, err := parseBlocks(p, data, in.crcs[:])
		if err != nil {
			return err
		}
		if err := in.verify(r); err != nil {
			return err
		}
		return in.put(r)
	case kind == KindEnd:
		if len(p) != endPayload || binary.LittleEndian.Uint64(p) != in.blocks {
			return &Error{What: fmt.Sprintf("received %d blocks, which does not match the sender's count", in.blocks)}
		}
		in.ended = true
		return in.endLeaf(true)
	}
	return &Error{What: fmt.Sprintf("unknown frame kind %d", kind)}
}

func (in *Receiver) header(kind byte, p []byte) error {
	if kind != KindHeader {
		return &Error{What: "the stream does not begin with a header"}
	}
	id, r, state, err := parseHeader(p)
	if err != nil {
		return err
	}
	if id != in.copyset {
		return &Error{What: fmt.Sprintf("the image is for copyset %d, not %d", id, in.copyset)}
	}
	in.begun = true
	in.stateLen = state
	in.Record.Index, in.Record.Term = r.Index, r.Term
	return nil
}

// versions processes the versions of a volume.
func (in *Receiver) versions(p []byte) error {
	v, n, err := parseVersions(p)
	if err != nil {
		return err
	}
	if in.leaf != nil || in.older != nil || in.Map.Versions[v].Last != 0 || n.Last == 0 {
		return &Error{What: fmt.Sprintf("unexpected versions frame for volume %d", v)}
	}
	in.Map.Versions[v] = n
	in.key = extent.AppendVersionsKey(in.key[:0], in.Record.Incarnation, v)
	if err := in.batch.Set(in.key, n.AppendTo(in.value[:0]), nil); err != nil {
		return &disk.IOError{Op: "index", Err: err}
	}
	return nil
}

// begin starts a leaf.
func (in *Receiver) begin(p []byte) error {
	if err := in.endLeaf(false); err != nil {
		return err
	}
	id, l, err := parseLeaf(p, in.olderID, in.older)
	if err != nil {
		return err
	}
	n := in.Map.Versions[id.Chunk.Volume]
	outOfOrder := in.older != nil && in.olderID.Compare(id) >= 0
	badVersion := id.Version != 0 && (l.Born >= id.Version || !n.Has(id.Version))
	if outOfOrder || badVersion || l.Born > n.Last {
		return &Error{What: fmt.Sprintf("unexpected leaf frame: chunk %v leaf %d of version %d, created after version %d", id.Chunk, id.Index, id.Version, l.Born)}
	}
	in.leaf, in.leafID = l, id
	return nil
}

// store writes whole blocks to free space.
func (in *Receiver) store(data []byte) error {
	if err := in.space.Ready(); err != nil {
		return err
	}
	runs, err := in.space.Take(uint32(len(data)/layout.BlockSize), nil)
	if err != nil {
		return err
	}
	for _, t := range runs {
		in.Taken = extent.AppendRun(in.Taken, t.Start, t.N)
	}
	in.stored = runs
	return in.file.WriteRuns(runs, data)
}

// put adds a run of blocks, which must be within one leaf and after all earlier blocks. It stores them, unless they
// were stored with their part.
func (in *Receiver) put(r Run) error {
	id := extent.LeafID{Chunk: r.Chunk, Index: r.First / extent.LeafBlocks}
	if in.leaf == nil || in.leafID.Head() != id {
		if err := in.endLeaf(false); err != nil {
			return err
		}
		if in.older != nil && in.olderID.Compare(id) >= 0 {
			return &Error{What: fmt.Sprintf("chunk %v block %d is out of order", r.Chunk, r.First)}
		}
		in.leaf = extent.NewLeaf(0, 0)
		in.leafID = id
	}
	at := r.First % extent.LeafBlocks
	if in.leaf.Own()>>at != 0 || (in.leaf.Shared|in.leaf.Zeroed)>>at&(^uint64(0)>>(extent.LeafBlocks-len(r.CRCs))) != 0 {
		return &Error{What: fmt.Sprintf("chunk %v block %d is out of order", r.Chunk, r.First)}
	}
	if len(in.stored) == 0 {
		if err := in.store(r.Data); err != nil {
			return err
		}
	}
	for k, crc := range r.CRCs {
		t := &in.stored[0]
		in.leaf.Set(at+uint32(k), extent.Entry{Addr: t.Start, CRC: crc})
		t.Start++
		t.N--
		if t.N == 0 {
			in.stored = in.stored[1:]
		}
	}
	in.blocks += uint64(len(r.CRCs))
	return nil
}

// endLeaf adds the current leaf to the batch. It commits the batch if that is full or flush is set.
func (in *Receiver) endLeaf(flush bool) error {
	if in.leaf != nil {
		in.key = extent.AppendLeafKey(in.key[:0], in.Record.Incarnation, in.leafID)
		in.value = in.leaf.AppendTo(in.value[:0])
		if err := in.batch.Set(in.key, in.value, nil); err != nil {
			return &disk.IOError{Op: "index", Err: err}
		}
		if in.leaf.Empty() {
			return &Error{What: fmt.Sprintf("chunk %v leaf %d has no blocks", in.leafID.Chunk, in.leafID.Index)}
		}
		in.Map.Note(in.leafID, in.leaf)
		in.older = in.leaf
		in.olderID = in.leafID
		in.leaf = nil
	}
	if in.batch.Len() < batchSize && !flush || in.batch.Empty() {
		return nil
	}
	if err := in.space.Ready(); err != nil {
		return err
	}
	if err := in.maps.CheckSpace(); err != nil {
		return err
	}
	if err := in.maps.Commit(in.batch); err != nil {
		return err
	}
	in.batch.Reset()
	return nil
}
