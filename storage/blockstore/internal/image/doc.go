// Package image sends and receives images. An image is the content of a copyset at one log index: the data of a raft
// snapshot. A Reader returns its blocks in order, or encodes it as a stream of frames. A Receiver writes such a stream to
// the store of another peer.
//
//	leaves that had changed ──┐ by place,
//	                          ├─────────────► leaf ─► runs of blocks, read and verified ─► NextRun, Next, NextPart
//	snapshot of the index   ──┘ the changed first
//
// The caller that creates a Reader must ensure that no block of the content is reused before Close.
//
// # Stream format
//
// An image stream is a sequence of frames (integers are little endian):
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
// A block without a good copy keeps its checksum, and has a placeholder as its data (damage.go):
//
//	"ashlar: damaged block\n"  crc:4  zeroes; the last byte is 1 if the placeholder would otherwise have that checksum
//
// The receiver accepts no other mismatch. It stores the placeholder, so the block is damaged there like any other.
// Releases up to 0.3.0 reject such a stream.
//
// A Part holds consecutive frames of this stream, with the block data of all of them moved to a buffer of its own.
package image
