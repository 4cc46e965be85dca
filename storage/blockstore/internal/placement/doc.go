// Package placement decides which blocks defragmentation moves, and allocates their new addresses. It looks at one
// stretch at a time: an aligned MiB of a chunk. It has no state, and does no I/O.
//
// An overwrite puts its blocks elsewhere, and leaves a gap of the same size among their old neighbours. The allocator
// keeps other writes out of such gaps as long as it can. The first rule that applies to a stretch is used:
//
//	rewrite    Even after the next rule it would have many fragments, and a large part of it would lie elsewhere.
//	           The stretch is copied to an empty area. This is for gaps that snapshots or other data occupy.
//	return     Enough fragments fit into free gaps beside their neighbours. Only these fragments are copied.
//	evacuate   Empty areas are short. Blocks leave areas with much free space, so that these become empty.
//
//	before   │a b · · e f g ·│ … │· c′d′· · h′· ·│
//	return   │a b c′d′e f g h′│ … │· · · · · · · ·│
//
// The rules limit the wear of the disk. A return copies a block that a host has written, and a rewrite about two blocks
// for each one that lies elsewhere. Evacuation is only needed after a time without defragmentation, or on a nearly full
// disk. It stops where the disk is so full that it would copy much more than hosts write.
package placement
