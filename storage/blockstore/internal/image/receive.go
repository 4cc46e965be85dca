package image

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Receiver consumes the stream of an image, and adds it to a staging. It is not safe for concurrent use.
type Receiver struct {
	// Damaged lists the first damagedMax blocks that were sent as damaged, without their versions. Once the stream is
	// complete, the staging has none from earlier streams.
	Damaged []*extent.ChecksumError

	staging *Staging
	stager  *stager
	// record and versions are those of the image.
	record   extent.Record
	versions map[layout.VolumeID]extent.Versions

	// err is the error that ended the stream.
	err          error
	splitter     frameSplitter
	begun, ended bool
	// difference means that the stream is one, and announced is then its number of blocks.
	difference bool
	announced  uint64
	stateLen   uint64
	blocks     uint64
	// place has the leaves of the current place. The last one is being filled. It is nil before the first.
	place []outLeaf
	// placeDamaged means that one of its blocks was sent as damaged.
	placeDamaged bool
	crcs         [extent.LeafBlocks]uint32
	// stored lists the written blocks that are in no leaf yet, in stream order, and received those in place.
	stored, received []extent.Run
}

// Receive returns a receiver for the next stream. It must be closed before the staging is used in any other way.
func (s *Staging) Receive() *Receiver {
	return &Receiver{staging: s, stager: newStager(s), versions: map[layout.VolumeID]extent.Versions{}}
}

// Applied returns the raft index and term of the image, once its header has arrived.
func (in *Receiver) Applied() (index, term uint64) { return in.record.Index, in.record.Term }

// Announced returns the bytes of the blocks in a difference. It returns false for other streams, and before the header.
func (in *Receiver) Announced() (bytes int64, ok bool) {
	return int64(in.announced) * layout.BlockSize, in.difference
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

// Save adds the complete places of an interrupted stream to the staging.
func (in *Receiver) Save() error { return in.stager.save(true) }

// Close frees the blocks that are not in the staging.
func (in *Receiver) Close() {
	in.staging.target.Space.Free(append(in.stored, in.received...))
	in.stored, in.received = nil, nil
	in.stager.close()
}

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
		r := &in.record
		if uint64(len(r.State)+len(p)) > in.stateLen {
			return &Error{What: "the state is longer than announced"}
		}
		r.State = append(r.State, p...)
		return nil
	case uint64(len(in.record.State)) != in.stateLen:
		return &Error{What: "the state is shorter than announced"}
	case kind == KindVersions:
		return in.addVersions(p)
	case kind == KindLeaf && !in.difference:
		return in.leaf(p)
	case kind == KindLeaves && in.difference:
		return in.leaves(p)
	case kind == KindBlocks:
		return in.addBlocks(p, data)
	case kind == KindEnd:
		if len(p) != endPayload || binary.LittleEndian.Uint64(p) != in.blocks {
			return &Error{What: fmt.Sprintf("received %d blocks, which does not match the sender's count", in.blocks)}
		}
		in.ended = true
		if err := in.endPlace(); err != nil {
			return err
		}
		return in.stager.finish()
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
	if id != in.staging.Copyset {
		return &Error{What: fmt.Sprintf("the image is for copyset %d, not %d", id, in.staging.Copyset)}
	}
	in.begun = true
	in.stateLen = state
	in.record.Index, in.record.Term = r.Index, r.Term
	in.stager.done = Range{Index: r.Index, Term: r.Term}
	if len(p) == differenceHeader {
		in.difference = true
		in.announced = min(binary.LittleEndian.Uint64(p[imageHeader:]), math.MaxInt64/layout.BlockSize)
	}
	return nil
}

// addVersions processes the versions of a volume.
func (in *Receiver) addVersions(p []byte) error {
	v, n, err := parseVersions(p)
	if err != nil {
		return err
	}
	if in.place != nil || in.versions[v].Last != 0 || n.Last == 0 {
		return &Error{What: fmt.Sprintf("unexpected versions frame for volume %d", v)}
	}
	in.versions[v] = n
	return nil
}

// current returns the leaf that is being filled. Its Leaf is nil before the first.
func (in *Receiver) current() outLeaf {
	if len(in.place) == 0 {
		return outLeaf{}
	}
	return in.place[len(in.place)-1]
}

// leaf processes a frame of the kind KindLeaf.
func (in *Receiver) leaf(p []byte) error {
	older := in.current()
	id, l, err := parseLeaf(p, older.ID, older.Leaf)
	if err != nil {
		return err
	}
	return in.begin(outLeaf{Link: extent.Link{ID: id, Leaf: l}})
}

// leaves processes a frame of the kind KindLeaves.
func (in *Receiver) leaves(p []byte) error {
	for parser := (leavesParser{rest: p}); len(parser.rest) > 0; {
		l, err := parser.next()
		if err != nil {
			return err
		}
		older := in.current()
		if err := takeShared(l.ID, l.Leaf, older.ID, older.Leaf); err != nil {
			return err
		}
		if err := in.begin(l); err != nil {
			return err
		}
	}
	return nil
}

// begin starts a leaf.
func (in *Receiver) begin(l outLeaf) error {
	id, born := l.ID, l.Leaf.Born
	older := in.current()
	n := in.versions[id.Chunk.Volume]
	outOfOrder := older.Leaf != nil && older.ID.Compare(id) >= 0
	badVersion := id.Version != 0 && (born >= id.Version || !n.Has(id.Version))
	if outOfOrder || badVersion || born > n.Last || l.kept&(l.Leaf.Shared|l.Leaf.Zeroed) != 0 {
		return &Error{What: fmt.Sprintf("unexpected chunk %v leaf %d of version %d, created after version %d", id.Chunk, id.Index, id.Version, born)}
	}
	if older.ID.Head() != id.Head() {
		if err := in.endPlace(); err != nil {
			return err
		}
	}
	in.place = append(in.place, l)
	return nil
}

// addBlocks processes a frame of the kind KindBlocks.
func (in *Receiver) addBlocks(p, data []byte) error {
	r, err := parseBlocks(p, data, in.crcs[:])
	if err != nil {
		return err
	}
	damaged, err := in.verify(r)
	if err != nil {
		return err
	}
	if err := in.put(r); err != nil { // it may begin another place
		return err
	}
	in.placeDamaged = in.placeDamaged || damaged
	return nil
}

// store writes whole blocks to free space.
func (in *Receiver) store(data []byte) error {
	t := in.staging.target
	if err := t.Space.Ready(); err != nil {
		return err
	}
	runs, err := t.Space.Take(uint32(len(data)/layout.BlockSize), nil)
	if err != nil {
		return err
	}
	in.stored = runs
	return t.File.WriteRuns(runs, data)
}

// put adds a run of blocks, which must be within one leaf and after all earlier blocks. It stores them, unless they
// were stored with their part.
func (in *Receiver) put(r Run) error {
	id := extent.LeafID{Chunk: r.Chunk, Index: r.First / extent.LeafBlocks}
	if l := in.current(); l.Leaf == nil || l.ID.Head() != id {
		if err := in.begin(outLeaf{Link: extent.Link{ID: id, Leaf: extent.NewLeaf(0, 0)}}); err != nil {
			return err
		}
	}
	l := in.current()
	at := r.First % extent.LeafBlocks
	run := ^uint64(0) >> (extent.LeafBlocks - len(r.CRCs)) << at
	if l.Leaf.Own()>>at != 0 || (l.Leaf.Shared|l.Leaf.Zeroed|l.kept)&run != 0 {
		return &Error{What: fmt.Sprintf("chunk %v block %d is out of order", r.Chunk, r.First)}
	}
	if len(in.stored) == 0 {
		if err := in.store(r.Data); err != nil {
			return err
		}
	}
	for k, crc := range r.CRCs {
		t := &in.stored[0]
		l.Leaf.Set(at+uint32(k), extent.Entry{Addr: t.Start, CRC: crc})
		in.received = extent.AppendRun(in.received, t.Start, 1)
		t.Start++
		t.N--
		if t.N == 0 {
			in.stored = in.stored[1:]
		}
	}
	in.blocks += uint64(len(r.CRCs))
	return nil
}

// endPlace stages the current place.
func (in *Receiver) endPlace() error {
	if len(in.place) == 0 {
		return nil
	}
	for _, l := range in.place {
		if l.Leaf.Empty() && l.kept == 0 {
			return &Error{What: fmt.Sprintf("chunk %v leaf %d has no blocks", l.ID.Chunk, l.ID.Index)}
		}
	}
	if err := in.stager.put(in.place, in.received); err != nil {
		return err
	}
	if in.placeDamaged {
		in.stager.exclude(in.place[0].ID.Head())
	}
	in.place = in.place[:0]
	in.placeDamaged = false
	in.received = in.received[:0]
	return in.stager.saveIfFull()
}
