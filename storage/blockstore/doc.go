// Package blockstore stores the data of one disk: the blocks of all copysets that have a peer on this chunkserver, and
// their checksums. For each copyset it also records the raft log index up to which the content is durable.
//
// # What is on disk when a write is acknowledged
//
//	write               raft log, synced             data file           index
//	4 KiB               the entry with its data      nothing             nothing
//	64 KiB and more     the entry without its data   the data, synced    nothing
//
// The next checkpoint, at most 30 s later, writes the rest. After a crash, the raft log still has all writes that were
// acknowledged since the last checkpoint, and the chunkserver applies them again.
//
// # Model
//
// The store is copy-on-write, in blocks of layout.BlockSize bytes. A write goes to newly allocated blocks of the single
// data file, and then the chunk's extent map is updated in memory. The maps that changed since the last checkpoint form
// the overlay. Only a repair overwrites a block in place: it writes the correct bytes, for all owners of the block, and
// then moves the block (move.go).
//
// A large write goes to the data file immediately. A small write is deferred: it stays in memory and is read from there
// until the checkpoint writes all deferred blocks together. If it is overwritten before that, it is never written. Its
// blocks are allocated up front, so that a checkpoint cannot run out of blocks.
//
// A checkpoint (Copyset.Freeze, Store.Commit) writes the deferred blocks and syncs the data file. It then commits the
// overlays of the frozen copysets to the index as one batch, with their applied index and an opaque state, and flushes
// the index. Only then can the freed blocks be reused and the raft log be truncated. The index is never durable before
// the data that it points to. A crash loses the overlay and the deferred blocks. The entries after the checkpoint's
// applied index are then replayed from the raft log, which is idempotent because the whole state has reverted to the
// checkpoint.
//
//	        large ──► blocks file ◄────────── 1 deferred blocks ──────────────────┐
//	Write ──┤                                                                     │
//	        small ──► memory ───► extent map (overlay) ──Freeze──► frozen ──► Commit ──► index
//	                  ▲                                            2 sync blocks, 3 batch, 4 flush
//	                  └──── free blocks ◄── no reader, no image holds them ◄──────┘
//
// The raft log keeps large payloads in the data file (Store.StoreBlocks), and applying such an entry only points the
// extent map to them (Copyset.Adopt). These blocks have two owners, the log and the content, and are free when neither
// references them. After Open, and before any block is allocated, the log declares the blocks that its entries hold
// (Store.HoldBlocks).
//
// The data file is written with direct I/O if the file system supports it. The small reads of hosts go through the page
// cache, and so do large ones whose data is cached or inherited from a base. All other reads bypass it: scrubs, images,
// versions and the blocks of the raft log. They read across short gaps, and like writes have all pieces of a request in
// flight together (internal/disk/reads.go).
//
// # Directory
//
//	LOCK      held while the store is open
//	IDENTITY  the owner of the disk; read before anything is modified
//	blocks    the data file
//	index/    a Pebble store without a write-ahead log
//
// Packages internal/disk and internal/extent describe the formats. IDENTITY holds the format version of the whole
// directory. A store that is open has format 6. Open raises formats 2 to 5, and rejects any other.
//
// # Deltas
//
// A checkpoint stores a leaf with few changes as a delta: the new state of the changed blocks. Deltas are
// Pebble merge operands. Compactions combine those of a leaf, and fold them into it when they reach its level. Lookups
// and scans fold the rest, so every reader sees whole leaves. Invariants:
//
//  1. A delta follows the leaf as the previous checkpoint left it. Checkpoints reach the index in order and once each,
//     even if they are repeated for lack of space.
//  2. A delta is used only for a head's leaf that existed before and was changed by Leaf.Set alone (Leaf.Clean). A
//     leaf that is new, set aside for a version, swept, defragmented or installed is stored whole.
//
// A write still needs its leaf in memory, to free the old block. If the leaf is not cached, the lookup costs several
// times as much CPU time as the rest of the write in the store.
//
// # Defragmentation
//
// Small overwrites fragment a chunk over time. Copyset.Defragment copies blocks to the free blocks that package
// internal/placement chooses, and Copyset.Exchange points the extent maps to the copies (gather.go). The content does not
// change, and neither do the applied index, checksums and digests. Invariants:
//
//  1. A block is exchanged only for a copy of itself. It has been pinned since it was copied,
//     so its address still refers to the same bytes.
//  2. The old location is freed by the checkpoint that makes the new one durable, like any
//     overwritten block. The new one was free, so no checkpoint, reader, image or log entry refers to it.
//  3. A block moves for all versions that share it. Blocks that the raft log also holds stay,
//     because they would be stored twice.
//  4. Defragmentation takes no space that writes may need: it does not use the reserve, and
//     does nothing in a full store.
//
// # Versions
//
// A version is the content of a volume in one copyset at an earlier point in time (History.Take). It shares all
// unchanged blocks with the current content. Taking a version only records its number. The first change to a leaf of
// the extent map that a version shares sets the leaf aside for the version, and the current content continues with a
// copy. Comparing a leaf with the next older and newer leaves for the same blocks shows which blocks belong to one
// version alone, so there are no reference counts that a crash could corrupt (see internal/extentmap). A dropped
// version is swept in short steps. Versions are compared and measured by their maps (compare.go, count.go).
//
// Each version lists the places at which a leaf ends with it or begins after it, so sweeps and comparisons visit only
// what has changed (internal/extent/lists.go has the keys and the invariants). For versions that were stored
// without lists, History.ListChanges builds them in short steps.
//
// # Bases
//
// A volume may inherit the blocks that it has not changed from a base: a version of any volume in the copyset
// (History.Rebase, base.go). A missing leaf inherits all its blocks. A discard marks the inherited blocks as zeroed in
// the leaf, so only a leaf with neither allocated nor zeroed blocks counts as missing (extent.Leaf.Empty). The leaves
// of bases are cached together with the blocks that they inherit in turn.
//
// # Lost blocks
//
// A chain of bases may end in a lost base (layout.LostBase), which has no leaves. A block that is inherited from it is
// lost: reading it, or writing part of it, fails with ErrLost. It takes no space, so scrubs and images never see it. A
// discard marks every block that the lost base covers as zeroed. A lost version (History.TakeLost) has such a base and no
// leaves at all.
//
// An unfilled base (layout.UnfilledBase) is a lost base that Detach removes. A version of such a content gets a plain one.
//
// # Deletion
//
// Deleting a volume (Copyset.DeleteVolume) costs the same for any size. The volume disappears immediately, and the next
// checkpoint deletes its leaves from the index as one range. Its blocks are found in batches from a snapshot of the
// index (content.Trash). This needs no durable record of its own: the index has either the whole volume or none of it,
// and Open finds the blocks of a deleted volume free.
//
// # Holes
//
// The index and the raft log share the file system with the data file, and cannot use its free blocks. When they grow
// into the reserve, Store.RestoreReserve deallocates empty areas, and then the free runs of the emptiest ones. Invariants:
//
//  1. Only blocks that a write could overwrite are deallocated: neither the durable index, nor a reader, an image or a
//     log entry has them. They cannot be allocated meanwhile. So it does not matter whether a hole survives a crash.
//  2. A free block counts either in the file or in the file system. Holes are not recorded, so after Open the store
//     deallocates the long free runs again, and asks the file system for the short holes.
//
// # Restart
//
// Open reads no leaves. Each checkpoint also updates a summary in the index: the blocks in use, the leaves that each
// chunk has, and the blocks of each volume (internal/summary has the format and the invariants). Open rebuilds the
// summary from the leaves, on all cores, if it is missing or not valid. If
// the store was closed before deleted content was swept, the summary has blocks that no leaf has. A large store then
// finds them in the background, and counts them as pending until then. The scan of the leaves, and package inspect,
// check that no block is in use twice. A rebuilt summary that would take much of the file system's free space is not
// stored, because it would block the checkpoints that free space; the next Open then rebuilds it again.
//
// # Images
//
// An image is the content of a copyset at one log index: the data of a raft snapshot. Copyset.Image reads it on the
// sender, and an Installer installs it on the receiver (install.go). In transit it is a sequence of frames, each with a
// CRC32C. It omits the blocks that the receiver has, in its old content or from an interrupted transfer. From format 5 on,
// each leaf records the index of its last write for that purpose. A leaf from before has the horizon of its copyset
// instead, so no data is converted. Package internal/image has the invariants and the formats.
//
// # Dates
//
// Different data can have the same checksum, so a repair needs another way to tell the versions of a block apart. From format 6
// on, a leaf records the raft index of each block's last write (History.Instances). A block that was written earlier, or
// came with an image, has only an upper bound: its leaf's index at that time.
//
// # Parts
//
//	Copyset             reads, writes, verifies and defragments the blocks of a copyset
//	History             takes, reads, compares and drops the versions of a copyset, and sets bases
//	Store               opens the directory, makes checkpoints, and stores blocks for the raft log
//	internal/content    a copyset's extent maps with their readers, checkpoints and versions; reclaims freed blocks
//	internal/extentmap  the extent maps themselves
//	internal/image      sends and receives images
//	internal/summary    what Open needs to know about the leaves
//	internal/disk       the data file and the index
//	internal/allocator  the free blocks of the data file
//	internal/placement  which blocks defragmentation moves, and where to
//	internal/extent     the formats of the index
//
// # Memory
//
// Only the leaves in the overlay must be in memory; clean ones are in a cache bounded by Options.CacheSize. In
// addition, each chunk has a pointer and a bit per leaf, and each block of the data file has three bits in the allocator
// and one in the summary.
//
// Copyset.Preload reads the leaves of a write into the cache while its raft log entry is being synced, so that applying
// it does not wait for the index. It is only a hint, served by a bounded queue.
//
// # Lock order
//
//	Installer.ending   held while an image is installed or given up, also across I/O
//	Store.commitMu     serializes checkpoints, creations, removals and Installer.Finish; held across I/O
//	Store.mu           the set of copysets
//	Content.mu         extent maps; shared for readers; never held across I/O, except by a reader whose leaf
//	                   was repeatedly evicted before it could use it (loadAttemptsMax)
//	Index.mu           shared while the index is read, exclusive to close it
//	Store.freed        freed blocks that are waiting; one goroutine at a time releases them, and takes the locks below
//	Store.bin          deleted content; the lock of a Trash is held while the index is read
//	Journal.mu         the summary's bitmap
//	File.growMu        growth of the data file; held across fallocate
//	deferredBlocks.mu  deferred blocks
//	Allocator.mu       free blocks
package blockstore
