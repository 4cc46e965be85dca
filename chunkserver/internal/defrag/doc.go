// Package defrag moves the scattered blocks of a chunk together in the data file. So a volume that was overwritten at
// random can still be read in large pieces. It also gives spare disk space of the file back.
//
//	survey: how do the blocks of each chunk lie? ──► the worst chunks ──► settle ──► the chunks that did not change meanwhile:
//	   ▲  extent maps only                           candidatesMax                   1 MiB at a time, paced:
//	   └───────── surveyEvery, or at once after a round that moved something ◄────── Gather, Exchange
//
// Its limits:
//
//	rate   bytes read and written per second: Config.RateMax at most
//	share  when requests came in lately, it rests yieldFactor times as long as the step took (package throttle)
//	busy   above busyRequests per second nothing is moved
//	space  nothing is moved while writes are short of it (Disk.Roomy)
//	memory a step's 2 MiB, and the candidates; nothing that grows with the disk
//
// Moving blocks concerns one disk: no replica hears of it, and no entry of the raft log records it. storage/blockstore
// has the invariants. A damaged block is left to the scrub.
package defrag
