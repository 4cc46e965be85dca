// Package digest computes a short digest of a replica at one applied index, so that the replicas of a copyset can be
// compared.
//
//	entry OpDigest ──apply──► frozen content ──Take──► Runner ──► Result ──► heartbeat ──► metaserver: which replica differs
//	                          (each replica)           1 goroutine     └───► chunkrpc's Scrub service: which chunk
//
// Checksums find blocks that differ from the data written to the disk. A digest finds faults whose checksums fit: a
// replica that applied something else, or lost a block, or kept one that it should not have.
//
// # Digest
// All numbers are little endian, SHA is SHA-256. Only allocated blocks count, ordered by number, and chunks with such
// blocks or with differences, ordered by volume and number.
//
//	state = first 16 bytes of SHA(state)                      the encoded replicated state (package copyset)
//	chunk = first 8 bytes of SHA( block:4 CRC32C:4 … )
//	sum   = first 16 bytes of SHA( format:4 copyset:8 index:8 state:16 { volume:8 chunk:4 blocks:4 chunk:8 }… )
//
// The state names the versions of volumes. A block in which a version differs from the next newer one, or from the
// present content, is a difference. The digest of a chunk with differences is made anew:
//
//	chunk = first 8 bytes of SHA( chunk:8 { version:8 block:4 allocated:1 [CRC32C:4] }… )
//
// Inherited blocks count for their base. A block that is zeroed in the place of an inherited one has 2 for allocated, and in the
// present content it is a difference of version 0.
//
// format is Version × 256 + the version of the encoded state. Sums of different formats are not compared: releases that
// encode the state differently have different sums of equal replicas.
//
// The data are not read, the scrub does that: a digest costs the reading of extent maps, 8 bytes for each block.
//
// # Pace
//
// The metaserver finds the odd replica when it has its digest and those of a majority at one index. Heartbeats report
// only the last digest. So the leader lets Every pass between two digests of a copyset, however often it is asked to
// compare.
package digest
