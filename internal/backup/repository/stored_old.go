package repository

import "encoding/binary"

// Format 1 was written by release 0.3.0, and by releases up to 0.6.0 in a repository whose ashlar.json has that format. Its
// index describes a whole slice with one record for each extent, and has indexRef.Split instead of Head. Its packs have no
// hashes, and its manifests and indexes have no copies. Release 0.4.0 wrote format 2 without hashes and copies too.
//
// This release writes format 2 in any repository, and may build a layer on an index of format 1. It does not require a
// change of ashlar.json, because a bucket may refuse that. Every release from 0.4.0 on reads both formats in any
// repository. Release 0.3.0 takes a manifest that names a layer for damaged, because the entry has no split. It neither
// restores nor continues that backup, and its prunes keep all that the backup may refer to.

// formatOldest is the lowest format that ashlar.json may have.
const formatOldest = 1

// extentEntrySize is the size of an entry in an index of format 1.
const extentEntrySize = 60

// applyFormat1 is apply for an index of format 1.
func (x *index) applyFormat1(o *indexObject) (*cover, error) {
	if len(o.entries)%extentEntrySize != 0 {
		return nil, damaged(o.ref.Index, "its extent table is not valid")
	}
	covers := new(cover)
	all := make([]extent, len(o.entries)/extentEntrySize)
	last := -1
	for i := range all {
		entry := o.entries[i*extentEntrySize:]
		field := func(n int) int { return int(binary.LittleEndian.Uint32(entry[4*n:])) }
		e := &all[i]
		*e = extent{number: field(0), offset: field(2), length: field(3)}
		e.blocks, e.crc = binary.LittleEndian.Uint64(entry[16:]), binary.LittleEndian.Uint32(entry[24:])
		copy(e.hash[:], entry[28:])
		if e.number <= last || e.number >= sliceExtents || field(1) >= len(o.Packs) || e.blocks == 0 || !o.Packs[field(1)].holds(e.offset, e.length, e.blocks) {
			return nil, damaged(o.ref.Index, "an entry of its extent table is not valid")
		}
		e.pack = o.Packs[field(1)]
		x[e.number] = e
		covers[e.number] = allBlocks
		last = e.number
	}
	return covers, nil
}
