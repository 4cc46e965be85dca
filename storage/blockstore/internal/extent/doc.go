// Package extent defines the mapping from the blocks of chunks to the blocks of the data file, in memory and in the
// index: leaves, copyset records, the versions of a volume, and their keys. It does no I/O.
//
// Index keys are big endian, so that they sort numerically. Values are little endian.
//
//	0x01                                                      store record: version, store
//	0x02 copyset:8                                            copyset record
//	0x03 incarnation:8 volume:8 chunk:4 leaf:4 version:8      leaf: the map of 64 blocks (256 KiB) of a chunk
//	0x04 incarnation:8 volume:8                               versions of a volume that has or had any
//	0x05, 0x06                                                an image that is being received; see package image
//	0x08, 0x09                                                change lists of versions (lists.go)
//
// An incarnation is one generation of a copyset's content. Installing an image writes the leaves of a new incarnation
// and then points the copyset record to it. The leaves of the old incarnation are deleted once they have no readers.
// Leaves whose incarnation is in no record are left over from a crash, and are deleted when the store is opened.
//
// A place is the position of a leaf: its volume, chunk and leaf number. The head is the current content. The version in
// a leaf's key is the newest version of the volume that has the leaf, minus one; the head's leaf has 0xffffffffffffffff
// there. The leaves of one place therefore sort from the oldest to the head's.
//
//	copyset record  version:1 (1)  flags:1  incarnation:8  index:8  term:8  [horizon:8, with flag 1; otherwise the index]  state
//	versions        version:1 (1)  flags:1 (0)  last ever taken:8  number:8 of each existing version, ascending
//	  or with bases version:1 (2)  flags:1 (0)  last:8  base  { number:8  base  end:1 } of each existing version, ascending
//	                flags is 1 if a base is lost; the base of a lost version says so, and the version has no leaves
//	                flags is 3 if the content's base is unfilled
//	base            volume:8  version:8 (0: none), or a lost base (layout.LostBase)
//	leaf            version:1 (2)  flags:1  allocated:8 (bit i: block i)  [written uvarint]  [dates]  [zeroed:8]  [born:8  shared:8]  runs…  crc:4 × allocated blocks
//	dates           dated:8 (bit i: block i)  undated uvarint  { uvarint: (written − date) × 64 + blocks − 1 } for the dated blocks in order
//	run             flags uvarint (0)  address uvarint  blocks uvarint; the runs cover the allocated blocks in order
//	delta           version:1 (0x81)  change of each changed block, ascending
//	  or            version:1 (0x82)  written uvarint  changes
//	change          state × 64 + block:1  [address uvarint  crc:4  [date:4]]; state 0: unallocated, 1: zeroed, 2: allocated, 3: dated
//
// Leaf flag 1 means that born and shared are present; otherwise they are 0. Born is the last version that had been
// taken when the leaf was created: the versions above it, up to the one in the key, have the leaf. Bit i of shared
// means that the previous leaf of the same place also has block i, at the same address. The oldest leaf that has a
// block owns it. Flag 2 means that zeroed is present: the blocks that the leaf does not inherit from its volume's base.
// Flag 4 means that written is present (Leaf.Written). That flag, deltas of version 0x82 and horizons need directory
// format 5. Flag 8 means that dates are present (dates.go). That flag and state 3 need format 6.
// A reader rejects a value with an unknown flag.
//
// A delta is a merge operand on the key of a head's leaf. Each change replaces the state of one block and clears its
// shared bit. The index folds deltas into their leaf (Fold), so readers see only leaves.
package extent
