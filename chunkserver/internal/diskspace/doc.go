// Package diskspace decides what may still be written to a disk that is nearly full. It does no I/O and reads no clock.
//
//	|<──────────── data ────────────>|<───────── margin ─────────>|<────── reserve ──────>|
//	 leaders accept new writes        only entries that a leader    the raft log, the index
//	                                  has already accepted          and checkpoints
//
// Disk tracks this chunkserver's disk, and divides its free space among the chunkservers that may lead its copysets
// (Report). Shares holds the reports that a leader has received. A write is accepted only if the disks of all voters
// that report have space for it.
package diskspace
