// Package raftlog implements the write-ahead log of one disk. All copysets (raft groups) on the disk share it, so one
// write and one sync commit the entries of many groups.
//
// # What is on disk when a write is acknowledged
//
// A write is an entry in its copyset's log. When Append returns nil, the entry is in the newest segment and synced. The
// write is acknowledged once that is true on a quorum of chunkservers.
//
//	write              newest segment, synced       data file
//	4 KiB              the entry with its data      nothing
//	64 KiB and more    the entry without its data   the data, synced (see Sideloading)
//
// # Parts
//
//	Log         plans updates, compacts, and tracks the groups
//	Group       reads the entries of one copyset
//	writer      appends batches to the log and frees its oldest segments
//	pageWriter  writes whole pages with direct I/O
//	directory   the files of the log, and whether it has failed
//	sparePool   unused files that are ready to become segments
//	recovery    reads the segments in Open
//
// # Files
//
//	DIR/LOCK                      locked while the log is open
//	DIR/%016x.log                 segment of that number; the numbers in use have no gap
//	DIR/%016x.spare               a file of segment size that is ready to become a segment
//	DIR/DISTRUSTED                a write or sync failed: the log is not opened again
//
// To turn a spare into a segment, the log writes and syncs its header, renames it and syncs the directory. A segment
// holds batches of records; package internal/codec describes the format. A release that finds an unknown type or flag
// rejects the log with VersionError.
//
// Each Append writes one batch. Batches form a chain: seq increases, and prev is the seq of the previous batch. durable
// is the seq up to which syncs had succeeded when the batch was written. floor is the lowest segment that recovery
// needs.
//
// # Recovery
//
// Open replays the segments in order, starting at floor. For the same index the later record wins and drops all entries
// above it. In the last segment, the first batch that fails verification or does not continue the chain ends the log:
// it and everything after it is a torn tail that was never acknowledged. However, a batch that any valid batch header
// declares durable was acknowledged, so damage to it is disk corruption. So is any damage in an older segment, and any
// page that the disk cannot read.
//
// Corruption loses only the records that it hits. A batch whose headers verify is intact except for records with a
// damaged or unreadable payload:
//
//	an entry             cannot be read back (CorruptError), if it is still needed at all
//	the last state       is lost with the copyset's log: Open removes it, and the peer must not vote again under its id
//	an earlier state     is no loss
//
// A damaged header would hide which copyset its records belong to and where the next batch starts, so each header is
// written twice. The first batch that starts in a later page carries copies of all batch, record and segment headers
// from the pages before (codec.Copies). A bad sector destroys at most one page, and thus never both. If the chain
// breaks before a durable batch, recovery restores the headers in memory from the newest copy. It accepts them only if
// they continue the chain and the chain then reaches the last durable batch, which copies in a dropped batch never do.
// An entry whose header was restored cannot be read back.
//
// Without such a copy the log has a gap. That happens when two consecutive pages are lost, or when that part
// was stored without copies. A gap may have held a vote of any copyset, so Open fails with a CorruptError that gives the location,
// and no peer in the log may vote again. The same applies to a missing segment, and when the disk cannot read the page
// in which the log ends.
//
// The exception is a gap among retained entries, which may be many and old. While a group retains any, Summarize
// follows each checkpoint with a summary of all copysets. If a summary shows that a gap holds nothing that is needed,
// Open truncates every copyset at its checkpoint. gap.go has the invariant.
//
// Every Open advances seq by a large step, so that a dropped batch can never rejoin the chain, and syncs what it has
// read before relying on it. After a crash, damage to the very last batch looks like a torn tail unless the disk
// reports it. The loss of the newest segment's file cannot be detected. Close therefore appends a batch, in a page of
// its own, that marks all earlier batches as durable.
//
// # Space
//
// Append only appends. To free segments, the owner calls Compact from the same goroutine. Segments are freed strictly
// oldest first, so a truncation or removal is never freed before the records that it cancels.
//
// A segment without live records is freed immediately. State records in the oldest segment are rewritten at the end of
// the log. So are its live entries, if they total at most a quarter of a segment and were not moved before; the moved
// flag makes them take their place without dropping the entries above them. Otherwise Compact reports the copysets that
// pin the segment, and the owner checkpoints and truncates them. If that does not help, CompactPinned rewrites the
// entries whenever the log has grown by the size of its live data.
//
// The entries of a group with Retain are never moved: the log grows from their oldest segment on, until the owner
// truncates them.
//
// Compact can thus add a quarter to the bytes that the log writes. CompactSparse moves at most 1/64 of a segment, and
// CompactUnused only state records. The latter is cheap enough to follow every checkpoint, and keeps the log from
// growing into new files while old ones have no entries left.
//
// The new floor is durable before a file is freed. Freed files become spares: overwriting blocks that were written
// before needs no file system metadata update, which halves the latency of a sync. New spares are filled with zeros.
// Batches are written with direct I/O in whole pages. The last page of a batch is padded with zeros and rewritten with
// the next batch; no other page is ever rewritten (pageWriter).
//
// Entries are appended only while a spare is left. That spare is the reserve for the operations that free space on a
// full disk: truncations, removals and Compact. A log with a single segment has nothing older to free. When entries do
// not fit in it, Compact starts the next segment in the reserve, moves the live records and frees the old segment. A
// log thus keeps working in its own two files, however full the disk is.
//
// Steps that need a directory entry or a file descriptor run before the log changes. If one fails for lack of space,
// descriptors or memory, the log is unchanged (NoSpaceError).
//
// # Sideloading
//
// A large payload is written only once, directly to the blocks of the data file where it stays when the entry is
// applied (Sidecar). StoreTails and SyncTails store the tails of entries; Append then writes the records that point to them.
// The two run concurrently for different updates, so small entries do not wait for the payloads of others. An entry
// owns its tail as long as it is in the log. The tail is released when the truncation, reset, removal or replacement
// that drops the entry is durable. After Open, and before any block is allocated, Attach reports the blocks that the
// retained entries hold. In memory and on the network an entry is always complete.
//
// # Concurrency
//
// Append, Compact and Close exclude each other (Log.w). So do calls of StoreTails (Log.loads), which take no other lock.
// Lock order: Log.w, then one of Log.mu, Group.mu, writer.kept and sparePool.mu. None of these four is held while
// another of them is taken, or during I/O. A reader takes a reference to a segment under Group.mu, while one of the
// group's entries is in that segment. A freed segment is reused once it has no references.
package raftlog
