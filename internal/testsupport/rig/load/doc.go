// Package load is a self-verifying workload. It writes, reads and discards blocks of a logical unit through the test
// initiator, and tracks the content that each block must have.
//
// A block has 4096 bytes, and records its own address and the write that produced it:
//
//	0   magic      8 bytes, big endian
//	8   seed       of the run
//	16  block      address within the logical unit, in 4096-byte units
//	24  version    unique for each write of a run
//	32  filler     pseudorandom words, seeded with block and version
//
// A block that was never written, or was discarded, is all zeros and has version 0.
//
// If an operation loses its connection, its outcome is unknown, and its blocks are read back after reconnecting. Each
// must hold either the old or the new content, and a write within one chunk must be applied entirely or not at all.
// The content that was read is expected from then on, so the load detects a write that takes effect after a later
// session has read the block. It also detects lost, torn and misdirected writes.
//
// Hypervisors is a second workload: many multipath hosts that hold locks on shared volumes.
package load
