// Package defrag keeps the data of a disk in large extents, and its free space in large pieces, while hosts overwrite it.
// It also releases the data file's excess space to the file system.
//
//	enough has changed (schedule.go) ──► a pass over all chunks, in short steps: Defragment, Exchange, pause
//
// The store decides what each step moves. Limits:
//
//	rate   at most Config.RateMax bytes read and written per second
//	share  after recent requests, it pauses for yieldFactor times each step's duration (package throttle)
//	space  nothing is moved while free space is short (Disk.HasFreeSpace)
//	memory 2 MiB per step, plus the list of one copyset's chunks
//
// Moving blocks is local to one disk: other replicas are unaware of it, and the raft log does not record it.
// storage/blockstore has the invariants. Damaged blocks are left to the scrub.
package defrag
