// Package image sends and receives images. An image is the content of a copyset at one log index: the data of a raft
// snapshot. A Reader returns its blocks in order, or encodes it as a stream of frames. A Receiver adds such a stream to
// a Staging in the store of another peer, and merges that with the peer's old content.
//
//	leaves that had changed ──┐ by place,
//	                          ├─────────────► leaf ─► runs of blocks, read and verified ─► NextRun, Next, NextPart
//	snapshot of the index   ──┘ the changed first
//
// The caller that creates a Reader must ensure that no block of the content is reused before Close.
//
// # Differences
//
// The receiver says as of which log entry it has each range of places (Have): first the ranges that interrupted streams
// have staged, and then its old content. The stream lists all leaves, but a block is kept, and not sent, if it was
// written no later than that entry. Leaves record when they were last written (extent.Leaf.Written), so the unit is a
// leaf, less the blocks that it shares with an older version. An empty receiver has index 0, and keeps nothing.
//
//	stream ─► staging: received blocks, and marks for the kept ones ─┐
//	             ▲  │ an interrupted stream                          ├─Merge─► new incarnation ─► copyset record
//	             └──┘                                 old content ───┘
//
// Invariants:
//
//  1. A block is kept only on the evidence of log indexes. If it was written at or before entry i, and version n has it at
//     the image's index, then each replica between i and that index has it in version n, or in its current content if it
//     has not taken n yet. That does not depend on how far a replica has swept, or on where it stores the block.
//  2. Checksums only guard that rule. If those of a merged leaf differ from the sender's, the merge fails (ErrMismatch).
//  3. The receiver names a checkpoint, so that a restart cannot take it below the index. The sender disregards a range
//     that is newer than the image, or older than a salvage.
//  4. The old content is only read. A staging has no address of it, so the replica may apply entries, sweep, repair and
//     defragment meanwhile. A merge is repeated if an address has changed since.
//  5. Kept blocks are durable before the record refers to them. The others are freed only after that.
//  6. A staging has each place of a range completely, as of that range's entry. Its blocks are durable before its record,
//     and are not reused until the index has durably dropped them. They are not in the summary.
//  7. A placeholder is not resumed, because the old content may have got a good copy since. Its place has index 0.
//
// A staging gets a record only in directory format 5. Without one, it is deleted when the store is opened.
//
//	0x05 incarnation:8, and the rest of a leaf's key   kept:8  sum:4  the leaf without the kept blocks
//	0x06 incarnation:8                                 version:1 (1)  flags:1 (1: some blocks are kept)  copyset:8
//	                                                   incarnation of the old content:8  ranges…
//	range                                              the place after it (volume:8  chunk:4  leaf:4)  index:8  term:8
//
// # Stream format
//
// A stream omits dropped versions, as if they had been swept. It is a sequence of frames (integers are little endian):
//
//	0  4  length of the payload
//	4  1  kind
//	5  3  zero
//	8  4  CRC32C of bytes 0-7 and of the payload, excluding block data, which has its own checksums
//	12    payload
//
//	kind 1, header, the first:  magic "ashlarim"  version:2 (2; 1: no frame is of kind 5 or 6)  zero:6  copyset:8  index:8  term:8  length of state:8
//	kind 2, state, repeated until the state is complete: its next bytes
//	kind 5, versions, for each volume that has or had any: volume:8  and their value in the index
//	kind 6, leaf, before the blocks of a leaf that is not the head's, has a born other than 0, has zeroed blocks, or shares
//	        blocks with the leaf before it:
//	        volume:8  chunk:4  leaf:4  version:8 (0: the head's)  born:8  shared:8  [zeroed:8, unless it is 0]
//	kind 3, blocks, ordered by volume, chunk, leaf, version, block; shared blocks are omitted:
//	        volume:8  chunk:4  first block:4  count:4  zero:4  crc:4 × count  4096 bytes × count
//	kind 4, end, the last: number of blocks in the stream:8
//
// The header of a difference has version 3, and ends with the number of blocks in the stream:8. Frames of kind 7 replace
// those of kind 6, and begin every leaf. The blocks that follow belong to the last one. All numbers are uvarints, and
// the first byte says which groups are present:
//
//	kind 7, leaves, each:  flags:1  leaf  written  [1: volume chunk]  [2: version born]  [4: shared]  [8: zeroed]
//	                       [16: complement of kept, sum]
//
// The chunk defaults to that of the previous leaf in the frame. Shared excludes the kept blocks. Sum is the CRC32C of
// the checksums of all the leaf's blocks.
//
// A block without a good copy keeps its checksum, and has a placeholder as its data (damage.go):
//
//	"ashlar: damaged block\n"  crc:4  zeroes; the last byte is 1 if the placeholder would otherwise have that checksum
//
// The receiver accepts no other mismatch. It stores the placeholder, so the block is damaged there like any other.
//
// A Part holds consecutive frames of this stream, with the block data of all of them moved to a buffer of its own.
package image
