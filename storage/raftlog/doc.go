// Package raftlog is the write-ahead log of one disk, shared by all copysets (raft groups) that live on it: one
// write and one sync commit the entries of many groups.
//
// # What is on disk when a write is answered
//
// A write is an entry of its copyset. When Append returns nil, the newest segment has the entry, and is synced. A write is answered when
// that is so on a quorum of chunkservers.
//
//	write              newest segment, synced       data file
//	4 KiB              the entry with its data      nothing
//	64 KiB and more    the entry without its data   the data, synced (see Sideloading)
//
// # Parts
//
//	Log         plans updates, compacts, and knows the groups
//	Group       reads the entries of one copyset
//	writer      writes batches to the end of the log, and cuts segments off its front
//	directory   the files of the log, and whether it has failed
//	recovery    reads the segments at Open
//
// # Files
//
//	DIR/LOCK                      locked while the log is open
//	DIR/%016x.log                 segment of that number; the numbers in use have no gap
//	DIR/%016x.spare               a file of segment size that waits to become a segment
//	DIR/DISTRUSTED                a write or sync failed: the log is not opened again
//
// A segment is made from a spare: its header is written and synced, then it is renamed and the directory synced. Package codec draws its
// content: batches of records. A release that meets a type or flag that it does not know refuses the log with VersionError.
//
// One batch is one Append. Batches form a chain: seq rises, prev names the one before. durable is the seq up to which
// syncs had succeeded when the batch was written. floor is the lowest segment that recovery needs.
//
// # Recovery
//
// Open reads the segments from floor on in order; for the same index the later record wins and drops all entries above it. In the last
// segment the first batch that does not verify, or does not continue the chain, ends the log: it and all behind it is a torn tail, never
// answered. But a batch that was durable, as any valid batch header says, was answered: its damage is the disk's. So is all damage in an
// older segment, and a page that the disk does not read.
//
// Such damage costs no more than it hits. A batch whose headers verify is whole but for the records with a damaged payload, or one that
// can not be read:
//
//	an entry             does not read back (CorruptError), if it is still needed at all
//	the last state       is lost, and the copyset's log with it: Open removes it, and the peer must not vote again under its id
//	a state before it    is no loss
//
// Damage to a header would hide whose records follow, and where the next batch begins. So each header is written twice: the first batch that begins
// in a later page has copies of the headers of all batches, and of the segment, that begin in the pages before (codec.Copies). A bad sector
// takes a page at most, and so never both. Where the chain breaks in front of a durable batch, recovery puts the headers back from the newest copy, in
// memory. They are taken only if they continue the chain and it then reaches the last durable batch: copies in a dropped batch never do. An entry whose
// header was restored does not read back.
//
// Open refuses the log with CorruptError, which says where, when there is no such copy: two pages are lost that follow each other, the disk does not read
// the page in which the log ends, or an earlier release wrote that part. A vote of any copyset may have been there, and nothing tells whose, so no peer of
// the log may vote again. The same goes for a missing segment.
//
// Every Open lets seq jump, so that a dropped batch can never join the chain again, and syncs before it believes. Damage to the very last
// batch after a crash looks like a torn tail if the disk does not report it. The loss of the newest segment's file can not be seen. Close
// therefore adds a batch, in a page of its own, that vouches for the others.
//
// # Space
//
// Append only appends. The owner calls Compact, from the same goroutine, to free segments, strictly oldest first: so a truncation or a
// removal is never freed before the records that it cancels. A segment without live records is freed at once. States in the oldest segment
// are written again at the end. So are its live entries (flag moved: they take their place without dropping the entries above them) if they
// are at most a quarter of a segment, and never a second time; otherwise Compact reports the copysets that pin the segment, and the owner
// checkpoints and truncates them. Where that is of no use CompactPinned writes them again whenever the log has grown by as much as is live.
// The new floor is durable before a file is given back. Freed files become spares: writing over blocks that were written before needs no
// file system metadata at all, and that halves the latency of a sync. Spares that are new are filled with zeros. Batches are written past
// the page cache in whole pages: zeros follow each to the end of its last page, which is written again with the next one; no other page is
// (pageWriter).
//
// Entries are appended only while a spare is left. It is the reserve for operations that make room on a full disk: truncations, removals
// and Compact. A log of a single segment has nothing older to free. When entries find no room there, Compact begins the next segment in the
// reserve, moves the live records, and frees the old one. So a log goes on in two files of its own however full the disk is.
//
// Steps that need a name or a file descriptor come before the log changes. If one is refused for lack of space, descriptors or memory, the
// log is as it was (NoSpaceError).
//
// # Sideloading
//
// A large payload is written once: straight to blocks of the data file where it will stay when the entry is applied (Sidecar). Sideload
// stores the tails of entries and syncs them; then Append writes the records that point to them. The two run side by side, for different
// updates: small entries do not wait for the payloads of others. A tail is the entry's as long as the entry is in the log: it is released
// when the truncation, the reset, the removal or the entry that drops it is durable. After Open, Attach tells which blocks the retained
// entries hold, before any block is given out. In memory and on the network an entry is whole.
//
// # Concurrency
//
// Append, Compact and Close exclude each other (Log.w), and so do calls of Sideload (Log.loads), which take no other lock.
// Lock order: Log.w, then Log.mu, Group.mu, writer.kept or that of the pool of spares. None of these four is held while another of them is
// taken, or during I/O. A reader takes a reference of a segment under Group.mu while one of the group's entries lies in it. A segment that
// left the log is reused once it has none.
package raftlog
