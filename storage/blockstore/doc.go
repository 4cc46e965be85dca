// Package blockstore keeps the data of one disk: the blocks of all copysets that have a peer on this chunkserver, and
// their checksums. It also keeps the point of the raft log up to which each copyset's content is durable.
//
// # What is on disk when a write is answered
//
//	write               raft log, synced             data file           index
//	4 KiB               the entry with its data      nothing             nothing
//	64 KiB and more     the entry without its data   the data, synced    nothing
//
// The next checkpoint brings the rest to the disk, after 30 s or earlier. After a crash the raft log still has all answered
// writes of the time after the last checkpoint. The chunkserver applies them again.
//
// # Model
//
// Blocks of layout.BlockSize bytes are never overwritten in place, except by the repair of a damaged block. A repair
// writes the bytes that the block should hold, for all its owners, and then moves the block (move.go). A write goes to freshly allocated blocks of one data
// file, and then the chunk's extent map moves, in memory. The maps that changed since the last checkpoint are the
// overlay.
//
// The data of a large write goes to the file at once. The data of a small write stays in memory and is read from there,
// until the checkpoint writes all of them together. A small write that was overwritten meanwhile is not written at all.
// Its blocks are allocated nevertheless, so that a checkpoint can not run out of them.
//
// A checkpoint (Copyset.Freeze, Store.Commit) writes the deferred blocks and syncs the data file. Then it commits the
// overlay of the frozen copysets as one batch of the index, with their applied index and an opaque state, and flushes
// the index. Only then are the freed blocks reusable, and may the raft log be cut. No index is ever durable before the
// data that it points to. A crash loses the overlay and the deferred blocks. The raft log replays the entries after the
// checkpoint's applied index, which is idempotent because the state goes back as a whole.
//
//	        large ──► blocks file ◄────────── 1 deferred blocks ──────────────────┐
//	Write ──┤                                                                     │
//	        small ──► memory ───► extent map (overlay) ──Freeze──► frozen ──► Commit ──► index
//	                  ▲                                            2 sync blocks, 3 batch, 4 flush
//	                  └──── free blocks ◄── no reader, no image holds them ◄──────┘
//
// The raft log keeps large payloads in the data file (Store.StoreBlocks), and applying the entry only moves the extent
// map there (Copyset.Adopt). Such a block has two owners, the log and the content, and is free when neither has it.
// After Open the log names the blocks that its entries hold (Store.HoldBlocks), before any block is allocated.
//
// The data file is written with direct I/O where the file system has it, and read through the page cache.
// Copyset.Verify reads past the cache, because it is to see the disk.
//
// # Directory
//
//	LOCK      held while the store is open
//	IDENTITY  whose disk this is; read before anything is touched
//	blocks    the data file
//	index/    a Pebble store without a write-ahead log
//
// The package comments of internal/disk and internal/extent draw the formats. IDENTITY has the version of the whole directory: one of
// another version is refused.
//
// # Gathering
//
// Blocks that were overwritten in small pieces lie scattered in the end. Copyset.Gather copies a stretch of a chunk to
// blocks that lie together, and Copyset.Exchange moves the extent map there (gather.go). The content does not change:
// applied index, checksums and digests stay. Invariants:
//
//  1. A block is exchanged only for a copy of itself: it was pinned since it was copied, so its address still means the same bytes.
//  2. The old place is freed by the checkpoint that makes the new one durable, like that of any overwritten block.
//  3. A block moves for all versions that share it. Blocks that the raft log has too stay: they would be there twice.
//  4. It takes no space that writes may have: the reserve stays, and a store that is full gathers nothing.
//
// # Versions
//
// A volume has versions in each copyset: its content of earlier moments (History.Take). A version and the
// content share all blocks that did not change since. Taking a version only notes its number. The first change of a
// leaf that a version has sets the leaf aside for the version, and the content goes on with a copy of the map. The
// neighbouring leaves of the same place show which blocks a version alone has. So there is no reference count that a
// crash could make wrong (internal/extentmap; internal/content reads a version). A dropped version is swept in short
// steps. Versions are compared and counted by their maps (compare.go).
//
// # Bases
//
// A volume may inherit the blocks that it has not changed from a base: a version of any volume in the copyset
// (History.Rebase, base.go). A missing leaf inherits all its blocks. A discard marks the inherited blocks as zeroed in the leaf.
// So only a leaf with neither allocated nor zeroed blocks counts as missing (extent.Leaf.Empty). Leaves of bases have a
// place in the cache, with the blocks that they inherit themselves.
//
// # Deletion
//
// Deleting a volume (Copyset.DeleteVolume) costs the same for any size. The volume is void at once, and the next
// checkpoint deletes its leaves from the index as one range. Its blocks are found in portions from a snapshot of the
// index (content.Trash). This needs no record of its own: the index has the whole volume or nothing of it,
// and Open finds the blocks of a deleted one free. Each release that knows this version of the directory reads it.
//
// # Images
//
// An image is a copyset's content on its way to another peer. Copyset.Image reads the image here, and an Installer puts
// it in place there (image.go). Between them the image is a sequence of frames, each with a CRC32C. Package
// internal/image has both directions, and draws the frames.
//
// # Parts
//
//	Copyset                      reads, writes, verifies and gathers the blocks of a copyset
//	History                      takes, reads, compares and drops the versions of a copyset, and sets bases
//	Store                        opens the directory, makes checkpoints, and keeps blocks for the raft log
//	internal/content             the extent maps of a copyset, with its readers, checkpoints and versions
//	internal/extentmap           the maps themselves
//	internal/image               images, sent and received
//	internal/disk, allocator     the data file and the index; the free blocks of the data file
//	internal/extent              the formats of the index
//
// # Bounds
//
// Only leaves in the overlay must be in memory; clean ones are in a cache bounded by Options.CacheSize. Per chunk there
// is a pointer and a bit per leaf, and per block of the disk one bit of the allocator.
//
// # Locks, in the order in which they are taken
//
//	Store.commitMu   one checkpoint, creation, removal or end of installation at a time; held across I/O
//	Store.mu         the set of copysets
//	Content.mu       extent maps; readers take it shared; never held across I/O, except by a reader whose leaf was
//	                 evicted again and again before it could use it (loadAttemptsMax)
//	Index.mu         held shared while the index is read, exclusive to close it
//	Store.freed      freed blocks that wait; one goroutine at a time gives them back, and takes locks below
//	Store.bin        deleted content; its parts are held while the index is read
//	File.growMu      growth of the data file, held across fallocate
//	late.mu          deferred blocks
//	Allocator.mu     the free blocks
package blockstore
