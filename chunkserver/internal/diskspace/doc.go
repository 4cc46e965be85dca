// Package diskspace decides what may still be written to a disk that is nearly full. It does no I/O and reads no clock.
//
//	|<───── data ─────>|<───────────────────── margin ──────────────────────>|<── reserve ──>|
//	                   |<────── 1/2 ──────>|<─── 1/4 ───>|<─ 1/8 ─>|<─ 1/8 ─>|
//	 any write ────────►                   │             │         │         │ the raft log,
//	 the allowances of volumes ────────────►             │         │         │ the index and
//	 missed entries ───────────────────────────────►     │         │         │
//	 overwrites ─────────────────────────────────────────►         │         │ checkpoints
//	 compare and writes ───────────────────────────────────────────►         │
//	 entries that are not committed yet ─────────────────────────────────────►
//
// The store is copy-on-write, so every write needs free blocks. An overwrite returns as many with the next checkpoint.
// Growth does not: that is a write to blocks that are unallocated, inherited, or shared with a snapshot.
//
// For growth, the space that the disk owes (Sample.Owed) counts as data. A write to a reserved volume lowers that by as
// much as it takes, and so is admitted like an overwrite.
//
// The growth of jobs stops 5 % of the capacity before that of hosts (bulk.go).
//
// Disk tracks this chunkserver's disk, and divides its free space among the chunkservers that may lead its copysets
// (Report). Shares holds the reports that a leader has received. A write is accepted only if the disks of all voters
// that report have space for it. Invariants:
//
//  1. Growth leaves half of the margin, except for the blocks of compare and writes. A checkpoint can therefore always
//     make space for more overwrites.
//  2. No volume can take all of that first half (allowance.go).
//  3. Growth waits for at most WaitMax. An overwrite waits for checkpoints, and is rejected if they free nothing for
//     WaitMax, or after overwriteWaitMax. While a purge of deleted volumes may save a host's write, only its own time limit rejects it.
//  4. Entries that were committed without this disk leave 3/8 of the margin, so overwrites keep a part of their space.
//  5. A disk that has lost what it owes, to another program or to missed entries, rejects no write of a reserved volume while
//     at least half of the voters have space. Its replica falls behind instead.
//
// A follower applies rule 4 before it appends, and leaders the others before they propose. They have no effect on how an entry is applied.
package diskspace
