// Package content manages the content of a copyset: the extent maps of its chunks and versions, and their concurrent
// use by readers, the owner, checkpoints and images.
//
//	readers ──Lookup──► pins, entries ─► (the data file) ─► Unpin
//	owner ────Remap───► overlay ──Freeze──► Frozen ──AddTo──► index ──Done──► freed blocks ─► FreeQueue
//
// A reader looks up the blocks of a range and pins them. A change points the range to other blocks. The old blocks are
// free once a checkpoint has made the change durable and no pin, image or version references them. FreeQueue waits for
// the pins and images, and Trash finds the blocks of deleted content.
//
// The maps themselves are in package extentmap, which has no locks and does not access the index.
package content
