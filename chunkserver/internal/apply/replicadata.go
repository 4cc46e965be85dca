package apply

import (
	"errors"
	"fmt"
	"slices"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sideload"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// ErrAhead means that a block, or its only copy, may be newer than the compare and write being applied, and no peer has sent
// that command's result. Compare returns it with a *blockstore.ChecksumError that names the block.
var ErrAhead = errors.New("apply: a block is newer than the compare and write being applied")

// ErrOldCopy means that a copy lacks entries that are already applied here and would not be applied again. It happens
// if the block became readable after the copy was requested.
var ErrOldCopy = errors.New("apply: the copy of a damaged block is older than the applied index")

// foundMax is the number of compare-and-write results that are remembered.
const foundMax = 512

// CompareResult is the result of the compare and write in one entry.
type CompareResult struct {
	Index uint64
	copyset.Comparison
}

// Copy holds whole blocks of a replica.
type Copy struct {
	Data []byte
	CRCs []uint32
	// Data contains every entry up to From and none after Through. 0 means unknown.
	From, Through uint64
	// Found has the results of the compare and writes after From that the peer still remembers.
	Found []CompareResult
	// At is how far the replica was before the read. Span is set for a single block, if it is known.
	At   Position
	Span Span
}

// replicaData gives a copyset's state machine access to its blocks while entries are applied. It is not safe for
// concurrent use.
//
//	copyset.State ──Write, Compare, Discard …──► replicaData ──► blockstore.Copyset
//	                                               │
//	                      large payloads are already in their final blocks, which are adopted, not written
//	                      a block repaired from another peer is ahead until its entries are applied here too
//
// A block repaired from another peer may contain entries that are not applied here yet. Reapplying them yields the same
// content, sector by sector, because each entry overwrites the sectors that it touches. The block is therefore correct
// once the last of these entries is applied. Until then the replica is Ahead: it serves no reads, and creates no
// checkpoints or raft snapshots. A compare and write cannot be replayed on such a block, so the other peer remembers
// its own results and sends them with the copy. inherited.go keeps entries from reading such a block through a base.
type replicaData struct {
	cs    *blockstore.Copyset
	crcs  []uint32
	buf   []byte // reused by read
	index uint64 // of the entry that is being applied
	// blocks already hold that entry's payload. It is nil if the payload is in the log.
	blocks []blockstore.Blocks
	// found has the latest compare-and-write results: this replica's, and other peers' for entries yet to be applied.
	found []CompareResult
	// ahead are the repaired blocks, each with the last entry that it may contain. nil when there is none.
	ahead map[place]uint64
	floor uint64 // the highest of those indexes
	// captured are the blocks that were ahead when a version was taken, with the same indexes. nil when there is none.
	captured map[capture]uint64
	needed   need
	// hit is the damaged block that last kept an entry from being applied.
	hit need
	// untold is the last compare and write whose result a peer with a good copy could not supply.
	untold uint64
	// rebasedAt has the index of each volume's last REBASE after the index loadedAt. A block that a FILL copies has been
	// the content since then, so a replica that has missed only the FILL can still supply it.
	loadedAt  uint64
	rebasedAt map[layout.VolumeID]uint64
}

// place names a block.
type place struct {
	chunk layout.ChunkID
	block uint32
}

// dataOf returns the replica's data in cs.
func dataOf(cs *blockstore.Copyset) *replicaData {
	applied, _ := cs.Applied()
	return &replicaData{cs: cs, loadedAt: applied, rebasedAt: map[layout.VolumeID]uint64{}}
}

// Store returns the copyset of the store that has the data.
func (d *replicaData) Store() *blockstore.Copyset { return d.cs }

// Ahead reports whether any block is ahead of the applied index.
func (d *replicaData) Ahead() bool { return d.ahead != nil }

// aheadAt reports whether a block is ahead, or was captured by a version while it was.
func (d *replicaData) aheadAt(p place) bool {
	for k := range d.captured {
		if k.version.Volume == p.chunk.Volume && k.chunk == p.chunk.Index && k.block == p.block {
			return true
		}
	}
	return d.ahead[p] != 0
}

// Begin sets the next entry to apply, and the blocks that already hold its payload.
func (d *replicaData) Begin(index uint64, blocks []blockstore.Blocks) {
	d.index, d.blocks = index, blocks
}

// End records that the entry is applied.
func (d *replicaData) End(index, term uint64) {
	d.cs.SetApplied(index, term)
	d.reach(index)
}

// reach clears ahead when all entries that the repaired blocks may contain are applied.
func (d *replicaData) reach(index uint64) {
	if index >= d.floor {
		d.ahead, d.captured = nil, nil
	}
}

// Copy returns blocks for another peer that has applied the entries up to from, which must be applied here too. version
// is the first version after from, or 0. The blocks are read from that version, because the peer will take it too and
// must not capture later entries in it.
func (d *replicaData) Copy(ch layout.ChunkID, off, length uint32, from, version uint64) (Copy, error) {
	if err := d.guardCopy(ch, off, length, version); err != nil {
		return Copy{}, err
	}
	at, _ := d.cs.Applied()
	c := Copy{Data: make([]byte, length), From: from, Through: max(at, d.floor)}
	var err error
	if version != 0 {
		c.CRCs, err = d.cs.History().Read(version, ch, off, c.Data, nil)
	} else {
		c.CRCs, err = d.cs.Read(ch, off, c.Data, nil)
	}
	if err != nil {
		return Copy{}, err
	}
	for _, f := range d.found {
		if f.Index > from {
			c.Found = append(c.Found, f)
		}
	}
	return c, nil
}

// RepairForEntry replaces a damaged block that an entry needs with another peer's copy, which is not known to be the
// same version. Whatever its checksum, it may contain later entries. So bar is called before the block is changed, and
// reads are forbidden until Through is applied.
func (d *replicaData) RepairForEntry(ch layout.ChunkID, off uint32, c *Copy, bar func()) error {
	at, _ := d.cs.Applied()
	p := place{ch, off / layout.BlockSize}
	_, told := find(c.Found, at+1)
	switch inherited := d.needed.index == at+1 && d.needed.place == p; {
	case inherited && !d.needed.compare: // the checksum is that of the captured block, and proves nothing
	case inherited && told:
		d.remember(c.Found...)
		d.needed = need{}
		return nil
	case inherited, d.ahead[p] != 0 && !told && d.readable(ch, off):
		return fmt.Errorf("%w: the other peer no longer has the result", ErrAhead)
	case d.ahead[p] == 0:
		done, err := d.takeResult(p, c, told)
		if done || err != nil {
			return err
		}
	}
	if at > c.From {
		return ErrOldCopy
	}
	bar()
	d.floor = max(d.floor, c.Through)
	if err := d.cs.Write(ch, off, c.Data, nil); err != nil {
		return err
	}
	if d.ahead == nil {
		d.ahead = map[place]uint64{}
	}
	d.ahead[p] = c.Through
	d.needed = need{}
	d.remember(c.Found...)
	d.reach(at) // the other peer may have been no further
	return nil
}

// takeResult decides about a copy that has the damaged block's checksum, and so may be unchanged. Writing it would then end
// the block's inheritance on this replica alone. So it is written only for an entry that writes the block anyway. A compare
// and write gets its result instead, and then done is set.
func (d *replicaData) takeResult(p place, c *Copy, told bool) (done bool, err error) {
	equal, _, err := d.cs.History().AllHolders(p.chunk, p.block, layout.CRC(c.Data))
	if err != nil || !equal {
		return false, err
	}
	at, _ := d.cs.Applied()
	switch {
	case d.hit.index != at+1 || d.hit.place != p:
		return false, ErrOtherVersion
	case !d.hit.compare:
		return false, nil
	case !told:
		d.untold = at + 1
		return false, fmt.Errorf("%w: the other peer no longer has the result", ErrAhead)
	}
	d.remember(c.Found...)
	return true, nil
}

// noteDamage records the damaged block that err names as the one that the entry needs, and returns err.
func (d *replicaData) noteDamage(err error, compare bool) error {
	if e, ok := errors.AsType[*blockstore.ChecksumError](err); ok {
		d.hit = need{index: d.index, place: place{e.Chunk, e.Block}, compare: compare}
	}
	return err
}

// readable reports whether a block is undamaged.
func (d *replicaData) readable(ch layout.ChunkID, off uint32) bool {
	_, err := d.read(ch, off, layout.BlockSize)
	return err == nil
}

// read returns the content of the range, which is valid until the next call.
func (d *replicaData) read(ch layout.ChunkID, off uint32, n int) ([]byte, error) {
	d.buf = slices.Grow(d.buf[:0], n)[:n]
	crcs, err := d.cs.Read(ch, off, d.buf, d.crcs[:0])
	d.crcs = crcs[:0]
	return d.buf, err
}

// find returns the result of an entry's compare and write, if it is known.
func find(found []CompareResult, index uint64) (copyset.Comparison, bool) {
	for _, f := range found {
		if f.Index == index {
			return f.Comparison, true
		}
	}
	return copyset.Comparison{}, false
}

func (d *replicaData) remember(found ...CompareResult) {
	d.found = append(d.found, found...)
	d.found = slices.Delete(d.found, 0, max(0, len(d.found)-foundMax))
}

// Write implements copyset.Data.
func (d *replicaData) Write(ch layout.ChunkID, off uint32, data []byte, crcs []uint32) error {
	if err := d.guardEdges(ch, off, uint32(len(data))); err != nil {
		return err
	}
	if d.blocks != nil && len(data) >= sideload.Min {
		return lostOr(d.noteDamage(d.cs.Adopt(ch, off, data, crcs, d.blocks), false))
	}
	return lostOr(d.noteDamage(d.cs.Write(ch, off, data, crcs), false))
}

// lostOr converts the store's error for a lost block into the state machine's.
func lostOr(err error) error {
	if errors.Is(err, blockstore.ErrLost) {
		return copyset.ErrLost
	}
	return err
}

// Compare implements copyset.Data.
func (d *replicaData) Compare(ch layout.ChunkID, off uint32, expect, update []byte) (copyset.Comparison, error) {
	for b := off / layout.BlockSize; d.ahead != nil && b*layout.BlockSize < off+uint32(len(expect)); b++ {
		p := place{ch, b}
		inherited, err := d.inheritsCaptured(p)
		if err != nil {
			return copyset.Comparison{}, err
		}
		if !inherited && d.index > d.ahead[p] {
			continue
		}
		if found, ok := find(d.found, d.index); ok {
			return found, nil
		}
		if inherited {
			d.needed = need{index: d.index, place: p, compare: true}
		}
		return copyset.Comparison{}, fmt.Errorf("%w: %w", ErrAhead, d.damaged(p))
	}
	have, err := d.read(ch, off, len(expect))
	if err != nil {
		if found, told := find(d.found, d.index); told {
			return found, nil
		}
		if d.untold == d.index {
			err = fmt.Errorf("%w: %w", ErrAhead, err)
		}
		return copyset.Comparison{}, lostOr(d.noteDamage(err, true))
	}
	found := copyset.Compare(have, expect, update)
	d.remember(CompareResult{d.index, found})
	return found, nil
}

// Discard implements copyset.Data.
func (d *replicaData) Discard(ch layout.ChunkID, off, n uint32) error {
	return d.cs.Discard(ch, off, n)
}

// WriteZeroes implements copyset.Data.
func (d *replicaData) WriteZeroes(ch layout.ChunkID, off, n uint32) error {
	if err := d.guardEdges(ch, off, n); err != nil {
		return err
	}
	return lostOr(d.noteDamage(d.cs.WriteZeroes(ch, off, n), false))
}

// DeleteVolume implements copyset.Data.
func (d *replicaData) DeleteVolume(v layout.VolumeID) error { return d.cs.DeleteVolume(v) }

// Versions implements copyset.Data.
func (d *replicaData) Versions() copyset.Versions { return versions{d} }

// Probe reads the first and last block of the range if a mutation covers them only partially, or every block if all is
// set. This lets damage be found and repaired before the mutation is proposed; at apply time it would block the whole
// copyset. A *blockstore.ChecksumError names the block. cs is nil for a peer that could not be opened: Probe then finds
// nothing, and the proposal fails with the reason.
func Probe(cs *blockstore.Copyset, ch layout.ChunkID, off, length uint32, all bool) error {
	if cs == nil {
		return nil
	}
	if all {
		_, err := cs.Read(ch, off, make([]byte, length), nil)
		if half := length / layout.BlockSize / 2 * layout.BlockSize; half > 0 && errors.Is(err, blockstore.ErrLost) { // a FILL reads the others
			if err = Probe(cs, ch, off, half, true); err == nil || errors.Is(err, blockstore.ErrLost) {
				err = Probe(cs, ch, off+half, length-half, true)
			}
		}
		return err
	}
	return cs.CheckPartialBlocks(ch, off, length)
}
