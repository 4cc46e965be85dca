// Package defrag defragments chunks in the data file, so that a volume that was overwritten at random can still be read
// in large extents. It also releases the file's excess space to the file system.
//
//	survey: how fragmented is each chunk? ──► the worst chunks ──► settle ──► those unchanged meanwhile:
//	   ▲  extent maps only                    candidatesMax                   1 MiB at a time, paced:
//	   └───── surveyEvery, or sooner after a round that moved something ◄──── Gather, Exchange
//
// Limits:
//
//	rate   at most Config.RateMax bytes read and written per second
//	share  after recent requests, it pauses for yieldFactor times each step's duration (package throttle)
//	busy   nothing is moved above busyRequests per second
//	space  nothing is moved while free space is short (Disk.HasFreeSpace)
//	memory 2 MiB per step, plus the candidates; nothing that grows with the disk
//
// Moving blocks is local to one disk: other replicas are unaware of it, and the raft log does not record it.
// storage/blockstore has the invariants. Damaged blocks are left to the scrub.
package defrag
