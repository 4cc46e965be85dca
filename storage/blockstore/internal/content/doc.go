// Package content has the content of a copyset: the extent maps of its chunks, and the rules by which readers, the owner,
// checkpoints and images use them at the same time.
//
//	readers ──Lookup──► pins, entries ─► (the data file) ─► Unpin
//	owner ────Remap───► overlay ──Freeze──► Frozen ──AddTo──► index ──Done──► freed blocks ─► FreeQueue
//
// A reader finds the blocks of a range and pins them. A change moves the range to other blocks. The old blocks are free
// when a checkpoint has made the change durable and no pin, no image and no version has them.
//
// Package extentmap has the maps themselves, which know no lock and no index.
package content
