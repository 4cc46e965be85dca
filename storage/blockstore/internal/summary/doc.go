// Package summary keeps in the index what a store needs in memory to start, so that opening it does not read the
// leaves: the blocks in use, the leaves that each chunk has, and the number of blocks of each volume. All of it can be
// derived from the leaves (Scan).
//
//	0x04 0:8 0:8                          marker: the versions of volume 0 of incarnation 0; "last" is the format, 1
//	0x10 incarnation:8 volume:8           blocks of the content:8, blocks that only versions have:8
//	0x10 incarnation:8 volume:8 chunk:4   words:8, with a bit for each leaf that is not empty
//	0x11 number:8                         page: 512 words:8, with a bit for each block in use; words of 0 at its end are omitted
//	0x12 number:8                         journal entry: next page:8  first entry of the cycle:8  changes…
//	change                                distance<<2 | long<<1 | used  varint   [blocks uvarint, if long; otherwise 1]
//
// Keys are big endian and values little endian. The distance of a change is counted from the end of the previous one in
// its entry.
//
// # The bitmap
//
// A random write frees a block anywhere in the file, so a checkpoint changes nearly all pages. It therefore only adds
// its changes to the journal, and rewrites the next few pages in turn. Once all pages have been rewritten (a cycle), the
// entries from before the cycle are deleted. Reading applies the whole journal to the pages. A page may already include
// an entry; that is harmless, because the last change to a block decides.
//
// # Invariants
//
// They hold after every batch, and a crash keeps a prefix of the batches.
//
//  1. The chunks and counts of a copyset are those of its leaves, because one batch changes both.
//  2. The bitmap includes every block of the leaves of all copysets. A block is added no later than its leaf, and
//     removed no earlier than its last leaf. Its removal is recorded before the block can be allocated again.
//  3. The bitmap has other blocks only while deleted content has yet to be swept, or if an image was not installed. It
//     then has more blocks than the counts, and only the leaves can tell which.
//  4. A summary is valid only with the marker. See stored_old.go in package blockstore for stores without it.
package summary
