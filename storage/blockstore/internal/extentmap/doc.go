// Package extentmap implements the in-memory extent map of a copyset, whose leaves map the blocks of chunks to
// addresses in the data file. It tracks the copyset's chunks, the cached leaves, the changes since the last checkpoint,
// and the blocks that they freed.
//
//	            Prepare            Switch
//	index ─► clean leaf ─Clone─► dirty leaf ─► overlay ─Freeze─► frozen ─► index
//	            ▲    cache               └─► freed blocks
//	            └── SetLeaf
//
// A leaf may be modified while its Gen equals the map's. Any other leaf is immutable and shared with frozen overlays
// and images. The package does no I/O and has no locks: the copyset's lock guards the map.
package extentmap
